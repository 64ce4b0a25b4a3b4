# A service that uses kho. Replace the image and its arguments with your own. See node/doc/install.md.
apiVersion: apps/v1
kind: Deployment
metadata:
  name: tax
spec:
  replicas: 1
  selector:
    matchLabels: {app: tax}
  template:
    metadata:
      labels: {app: tax}
    spec:
      automountServiceAccountToken: false
      enableServiceLinks: false
      securityContext:
        runAsNonRoot: true
        runAsUser: 7700
        fsGroup: 7700
        seccompProfile: {type: RuntimeDefault}
      containers:
        - name: service
          image: localhost/kho
          imagePullPolicy: IfNotPresent
          args: [sleep, infinity]
          envFrom:
            - configMapRef: {name: kho}
          env:
            - {name: KHO_CERTS, value: /certs}
          resources:
            requests: {cpu: 100m}
            limits: {memory: 256Mi}
          securityContext:
            readOnlyRootFilesystem: true
            allowPrivilegeEscalation: false
            capabilities: {drop: [ALL]}
          volumeMounts:
            - {name: certs, mountPath: /certs}
      volumes:
        # kho refuses a private key with the default mode, which lets everybody read it.
        - name: certs
          secret: {secretName: kho-tax, defaultMode: 0440}
