# Lets metadata nodes, and brokers, share a host if there are too few hosts. Losing that host can then lose data. In an overlay:
#   components: [../../components/shared-hosts]
# If a pod of a new cluster is already Pending, apply the overlay and then delete all pods of that cluster, because Kubernetes does not
# update them while one is not ready.
apiVersion: kustomize.config.k8s.io/v1alpha1
kind: Component
patches:
  - target:
      kind: StatefulSet
      name: millstream-metadata
    patch: |
      - op: remove
        path: /spec/template/spec/affinity
      - op: add
        path: /spec/template/spec/topologySpreadConstraints
        value:
          - maxSkew: 1
            topologyKey: kubernetes.io/hostname
            whenUnsatisfiable: ScheduleAnyway
            labelSelector:
              matchLabels:
                app.kubernetes.io/name: millstream
                app.kubernetes.io/component: metadata
  - target:
      kind: StatefulSet
      name: millstream-broker
    patch: |
      - op: remove
        path: /spec/template/spec/affinity
      - op: add
        path: /spec/template/spec/topologySpreadConstraints
        value:
          - maxSkew: 1
            topologyKey: kubernetes.io/hostname
            whenUnsatisfiable: ScheduleAnyway
            labelSelector:
              matchLabels:
                app.kubernetes.io/name: millstream
                app.kubernetes.io/component: broker
