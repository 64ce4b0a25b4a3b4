# Three secured nodes, kho-0 to kho-2, each on a worker of its own. See node/doc/install.md.
apiVersion: v1
kind: Service
metadata:
  name: kho
spec:
  # Clients connect to each node by its own name. A new node needs that name before it can become ready.
  clusterIP: None
  publishNotReadyAddresses: true
  selector: {app: kho}
  ports:
    - {name: kho, port: 7700}
---
apiVersion: policy/v1
kind: PodDisruptionBudget
metadata:
  name: kho
spec:
  maxUnavailable: 1
  selector:
    matchLabels: {app: kho}
---
apiVersion: apps/v1
kind: StatefulSet
metadata:
  name: kho
spec:
  serviceName: kho
  replicas: 3
  # No node is ready until all three run and have formed the cluster.
  podManagementPolicy: Parallel
  selector:
    matchLabels: {app: kho}
  template:
    metadata:
      labels: {app: kho}
    spec:
      affinity:
        podAntiAffinity:
          requiredDuringSchedulingIgnoredDuringExecution:
            - topologyKey: kubernetes.io/hostname
              labelSelector:
                matchLabels: {app: kho}
      terminationGracePeriodSeconds: 60
      automountServiceAccountToken: false
      enableServiceLinks: false
      securityContext:
        runAsNonRoot: true
        runAsUser: 7700
        fsGroup: 7700
        fsGroupChangePolicy: OnRootMismatch
        seccompProfile: {type: RuntimeDefault}
      containers:
        - name: node
          image: localhost/kho
          imagePullPolicy: IfNotPresent
          # --init needs a directory that does not exist yet, so the data lies below the mount point.
          # The affinity gives each pod its own worker, so the pod's name can stand for the machine.
          # The default seccomp profile forbids io_uring.
          args:
            - kho-node
            - run
            - /var/lib/kho/data
            - --init
            - --listen=0.0.0.0:7700
            - --machine=$(POD)
            - --io-engine=posix
            - --memory=1536M
            - --certs=/keys
            - --key-file=/keys/master-key
          env:
            - name: POD
              valueFrom:
                fieldRef: {fieldPath: metadata.name}
          # Keep --memory at three quarters of the limit.
          resources:
            requests: {cpu: 300m}
            limits: {memory: 2Gi}
          # Kubernetes stops the next node once this one is ready, so the node must count towards the quorums by then.
          # An open port would not prove that, because a node with an empty volume has one too.
          # There is no liveness probe: a restart cures neither a long recovery nor a failed disk.
          readinessProbe:
            exec:
              command:
                - sh
                - -c
                - >-
                  kho status --cluster 127.0.0.1 --certs /probe --no-probe --deadline 3s --json |
                  tr -d ' \n' | grep -q '"name":"'$POD'",[^{}]*"state":"up"'
            # A new pod has a new address, and DNS gives clients the old one for up to 30 seconds.
            # Unlike minReadySeconds, this delay also holds back evictions.
            initialDelaySeconds: 45
            periodSeconds: 5
            timeoutSeconds: 15
            successThreshold: 2
          securityContext:
            readOnlyRootFilesystem: true
            allowPrivilegeEscalation: false
            capabilities: {drop: [ALL]}
          volumeMounts:
            - {name: data, mountPath: /var/lib/kho}
            - {name: probe, mountPath: /probe}
            # A pod gets only its own keys. They are single files, because a mounted subdirectory would become
            # empty when a Secret changes.
            - {name: keys, mountPath: /keys/cert.pem, subPathExpr: $(POD)/cert.pem}
            - {name: keys, mountPath: /keys/key.pem, subPathExpr: $(POD)/key.pem}
            - {name: keys, mountPath: /keys/ca.pem, subPathExpr: $(POD)/ca.pem}
            - {name: keys, mountPath: /keys/master-key, subPathExpr: $(POD)/master-key}
      volumes:
        # kho refuses a private key with the default mode, which lets everybody read it.
        - name: probe
          secret: {secretName: kho-probe, defaultMode: 0440}
        - name: keys
          projected:
            defaultMode: 0440
            sources:
              - secret:
                  name: kho-0
                  items:
                    - {key: cert.pem, path: kho-0/cert.pem}
                    - {key: key.pem, path: kho-0/key.pem}
                    - {key: ca.pem, path: kho-0/ca.pem}
                    - {key: master-key, path: kho-0/master-key}
              - secret:
                  name: kho-1
                  items:
                    - {key: cert.pem, path: kho-1/cert.pem}
                    - {key: key.pem, path: kho-1/key.pem}
                    - {key: ca.pem, path: kho-1/ca.pem}
                    - {key: master-key, path: kho-1/master-key}
              - secret:
                  name: kho-2
                  items:
                    - {key: cert.pem, path: kho-2/cert.pem}
                    - {key: key.pem, path: kho-2/key.pem}
                    - {key: ca.pem, path: kho-2/ca.pem}
                    - {key: master-key, path: kho-2/master-key}
  volumeClaimTemplates:
    - metadata:
        name: data
      spec:
        accessModes: [ReadWriteOnce]
        resources:
          requests: {storage: 100Gi}
