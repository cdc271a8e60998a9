# Ships the output of all pods to the cluster of deploy/kubernetes. See docs/logs/shippers.md.
#   kubectl apply -k deploy/shippers/otel-collector -n NAMESPACE
apiVersion: kustomize.config.k8s.io/v1beta1
kind: Kustomization
resources:
  - daemon-set.yaml
configMapGenerator:
  - name: millstream-shipper
    files:
      - millstream.yaml
      - files.yaml
