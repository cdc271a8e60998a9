# Three metadata nodes, three brokers, two coordinators, all of one image.
# kubectl apply -k deploy/kubernetes/base -n NAMESPACE (set the image in an overlay).
apiVersion: kustomize.config.k8s.io/v1beta1
kind: Kustomization
labels:
  - pairs:
      app.kubernetes.io/name: millstream
      app.kubernetes.io/part-of: millstream
resources:
  - service-account.yaml
  - config.yaml
  - bootstrap.yaml
  - network-policy.yaml
  - metadata.yaml
  - broker.yaml
  - coordinator.yaml
images:
  - name: millstream
    newName: millstream
    newTag: 0.8.0.dev0
