# Two read replicas.
readReplicas: { count: 2 }
