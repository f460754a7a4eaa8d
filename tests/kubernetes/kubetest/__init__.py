"""A real Kubernetes cluster for tests. README.md describes the modules."""
