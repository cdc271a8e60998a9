# Starts brokers and coordinators together, so that a stuck pod does not keep the others from returning. In an overlay:
#   components: [../../components/parallel]
# In an existing installation, first delete both StatefulSets with --cascade=orphan, which keeps their pods running.
apiVersion: kustomize.config.k8s.io/v1alpha1
kind: Component
patches:
  - target:
      kind: StatefulSet
      name: millstream-(broker|coordinator)
    patch: |
      - op: replace
        path: /spec/podManagementPolicy
        value: Parallel
