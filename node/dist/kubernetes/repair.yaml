# The repair daemon, which gives a node the writes that it has missed. See node/doc/install.md.
apiVersion: apps/v1
kind: Deployment
metadata:
  name: kho-repair
spec:
  replicas: 1
  selector:
    matchLabels: {app: kho-repair}
  template:
    metadata:
      labels: {app: kho-repair}
    spec:
      automountServiceAccountToken: false
      enableServiceLinks: false
      securityContext:
        runAsNonRoot: true
        runAsUser: 7700
        fsGroup: 7700
        seccompProfile: {type: RuntimeDefault}
      containers:
        - name: repair
          image: localhost/kho
          imagePullPolicy: IfNotPresent
          args: [kho-agent, repair, --certs=/certs]
          envFrom:
            - configMapRef: {name: kho}
          resources:
            requests: {cpu: 100m}
            limits: {memory: 1Gi}
          securityContext:
            readOnlyRootFilesystem: true
            allowPrivilegeEscalation: false
            capabilities: {drop: [ALL]}
          volumeMounts:
            - {name: certs, mountPath: /certs}
      volumes:
        # kho refuses a private key with the default mode, which lets everybody read it.
        - name: certs
          secret: {secretName: kho-repair, defaultMode: 0440}
