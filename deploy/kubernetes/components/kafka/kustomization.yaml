# Opens port 9093 of brokers and coordinators for Kafka clients, with TLS if the gRPC port has it. In an overlay:
#   components: [../../components/kafka]
apiVersion: kustomize.config.k8s.io/v1alpha1
kind: Component
patches:
  # Not in the ConfigMap, whose changes restart no pod. Each pod advertises the host of its gRPC address.
  - target:
      kind: StatefulSet
      name: millstream-(broker|coordinator)
    patch: |
      - op: add
        path: /spec/template/spec/containers/0/env/-
        value:
          name: MILLSTREAM_KAFKA__LISTENER
          value: "[::]:9093"
      - op: add
        path: /spec/template/spec/containers/0/ports/-
        value:
          name: kafka
          containerPort: 9093
  - target:
      kind: Service
      name: millstream(-broker|-coordinator)?
    patch: |
      - op: add
        path: /spec/ports/-
        value:
          name: kafka
          port: 9093
          appProtocol: tcp
  # Open to the same pods as the gRPC port.
  - target:
      kind: NetworkPolicy
      name: millstream
    patch: |
      - op: add
        path: /spec/ingress/0/ports/-
        value:
          port: kafka
