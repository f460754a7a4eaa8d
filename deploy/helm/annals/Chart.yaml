apiVersion: v2
name: annals
description: A replicated event store that is compatible with KurrentDB clients
type: application
# The chart is released together with Annals, and has the same version.
version: 0.3.0
appVersion: 0.3.0
kubeVersion: ">=1.30.0-0"
home: https://github.com/annals-db/annals
sources: [https://github.com/annals-db/annals]
keywords: [event-store, event-sourcing, database, raft]
annotations:
  artifacthub.io/license: Apache-2.0
