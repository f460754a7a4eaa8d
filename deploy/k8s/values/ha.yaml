# High availability without TLS: three nodes on three machines, in a private network.
replicaCount: 3
