# The gRPC port is open to pods of this namespace, and of namespaces with the label millstream-client=true. The admin port, whose
# metrics name topics, groups and users, is open to the nodes and to namespaces with the label millstream-scraper=true. Needs a network
# plugin that enforces policies.
apiVersion: networking.k8s.io/v1
kind: NetworkPolicy
metadata:
  name: millstream
spec:
  podSelector:
    matchLabels:
      app.kubernetes.io/name: millstream
  policyTypes: ["Ingress"]
  ingress:
    - ports:
        - port: grpc
      from:
        - podSelector: {}
        - namespaceSelector:
            matchLabels:
              millstream-client: "true"
    - ports:
        - port: admin
      from:
        - podSelector:
            matchLabels:
              app.kubernetes.io/name: millstream
        - namespaceSelector:
            matchLabels:
              millstream-scraper: "true"
