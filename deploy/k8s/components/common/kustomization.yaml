# What everything that is deployed has in common. List this component last: it
# changes what the others add.
apiVersion: kustomize.config.k8s.io/v1alpha1
kind: Component
namespace: annals
labels:
  - pairs: { app.kubernetes.io/part-of: annals }
images:
  # In a kustomization of your own: the registry, and the digest that you have tested.
  - name: annals
    newName: annals/annals
    newTag: 0.2.0
