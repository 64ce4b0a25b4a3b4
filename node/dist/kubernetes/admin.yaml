# A pod for an admin's commands, which must run inside the nodes' network. The admin's key is in no Secret: it is
# copied into the pod's memory, and the pod ends after eight hours. See node/doc/install.md.
apiVersion: v1
kind: Pod
metadata:
  name: kho-admin
spec:
  restartPolicy: Never
  automountServiceAccountToken: false
  enableServiceLinks: false
  securityContext:
    runAsNonRoot: true
    runAsUser: 7700
    fsGroup: 7700
    seccompProfile: {type: RuntimeDefault}
  containers:
    - name: admin
      image: localhost/kho
      imagePullPolicy: IfNotPresent
      args: [sleep, 8h]
      envFrom:
        - configMapRef: {name: kho}
      env:
        - {name: KHO_CERTS, value: /var/lib/kho}
      resources:
        requests: {cpu: 100m}
        limits: {memory: 1Gi}
      securityContext:
        readOnlyRootFilesystem: true
        allowPrivilegeEscalation: false
        capabilities: {drop: [ALL]}
      volumeMounts:
        - {name: home, mountPath: /var/lib/kho}
  volumes:
    - name: home
      emptyDir: {medium: Memory}
