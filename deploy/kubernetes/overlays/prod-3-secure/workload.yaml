# For every workload. The settings are here and not in the ConfigMap, so that changing one starts a rolling update.
# The probes of the TLS overlay use the admin port, and need no credentials.
apiVersion: apps/v1
kind: StatefulSet
metadata:
  name: any
spec:
  template:
    spec:
      containers:
        - name: millstream
          env:
            - name: MILLSTREAM_AUTHENTICATION__MODE
              value: required
            - name: MILLSTREAM_AUTHORIZATION__MODE
              value: enforce
            # Clients with a token or a password need no certificate.
            - name: MILLSTREAM_TLS__CLIENT__AUTH
              value: optional
            - name: MILLSTREAM_ADMIN__TOKEN__FILE
              value: /etc/millstream/admin/token
          volumeMounts:
            - name: admin-token
              mountPath: /etc/millstream/admin
              readOnly: true
      volumes:
        - name: admin-token
          secret:
            secretName: millstream-admin
            defaultMode: 0440
            items:
              - {key: token, path: token}
