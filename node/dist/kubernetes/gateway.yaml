# Two S3 gateways of the service "tax", at https://kho-s3:7790. See node/doc/install.md.
apiVersion: v1
kind: Service
metadata:
  name: kho-s3
spec:
  selector: {app: kho-s3}
  ports:
    - {name: https, port: 7790}
---
apiVersion: policy/v1
kind: PodDisruptionBudget
metadata:
  name: kho-s3
spec:
  maxUnavailable: 1
  selector:
    matchLabels: {app: kho-s3}
---
apiVersion: apps/v1
kind: Deployment
metadata:
  name: kho-s3
spec:
  replicas: 2
  selector:
    matchLabels: {app: kho-s3}
  template:
    metadata:
      labels: {app: kho-s3}
    spec:
      automountServiceAccountToken: false
      enableServiceLinks: false
      securityContext:
        runAsNonRoot: true
        runAsUser: 7700
        fsGroup: 7700
        seccompProfile: {type: RuntimeDefault}
      containers:
        - name: gateway
          image: localhost/kho
          imagePullPolicy: IfNotPresent
          args:
            - kho-s3
            - serve
            - --listen=0.0.0.0:7790
            - --certs=/certs
            - --access-keys=/keys/access-keys
            - --https-cert=/https/tls.crt
            - --https-key=/https/tls.key
          envFrom:
            - configMapRef: {name: kho}
          # The gateway fits its transfers and key tables into this limit.
          resources:
            requests: {cpu: 200m}
            limits: {memory: 1Gi}
          readinessProbe:
            httpGet: {path: /-/health, port: 7790, scheme: HTTPS}
            periodSeconds: 5
            timeoutSeconds: 5
          # New connections still arrive for a moment after Kubernetes has begun to stop a pod.
          lifecycle:
            preStop:
              exec: {command: [sleep, "5"]}
          securityContext:
            readOnlyRootFilesystem: true
            allowPrivilegeEscalation: false
            capabilities: {drop: [ALL]}
          volumeMounts:
            - {name: certs, mountPath: /certs}
            - {name: keys, mountPath: /keys}
            - {name: https, mountPath: /https}
            - {name: tables, mountPath: /dev/shm}
      volumes:
        # kho refuses a private key with the default mode, which lets everybody read it.
        - name: certs
          secret: {secretName: kho-tax, defaultMode: 0440}
        - name: keys
          secret: {secretName: kho-s3-keys, defaultMode: 0440}
        - name: https
          secret: {secretName: kho-s3-https, defaultMode: 0440}
        # A pod's own /dev/shm has 64 MiB, with which a bucket of 300,000 keys cannot be listed.
        - name: tables
          emptyDir: {medium: Memory}
