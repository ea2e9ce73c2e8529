# docs/operating.md#kubernetes has the commands that set up, update and repair this cluster.
apiVersion: v1
kind: Service
metadata:
  name: counter
spec:
  clusterIP: None
  # A node is ready only after it has found its peers by these names.
  publishNotReadyAddresses: true
  selector: { app: counter }
  ports:
    - { name: https, port: 4701 }
    - { name: peer, port: 4801 }
---
apiVersion: policy/v1
kind: PodDisruptionBudget
metadata:
  name: counter
spec:
  maxUnavailable: 1
  # A pod that is not ready does not block the drain of its machine.
  unhealthyPodEvictionPolicy: AlwaysAllow
  selector:
    matchLabels: { app: counter }
---
apiVersion: apps/v1
kind: StatefulSet
metadata:
  name: counter
spec:
  serviceName: counter
  replicas: 3
  ordinals: { start: 1 }
  # The pods start together, because none becomes ready until a majority is running.
  podManagementPolicy: Parallel
  # A rolling update would delete a pod while another is down. Evict the pods to update them.
  updateStrategy: { type: OnDelete, rollingUpdate: null }
  selector:
    matchLabels: { app: counter }
  template:
    metadata:
      labels: { app: counter }
    spec:
      enableServiceLinks: false
      # A node saves snapshots after SIGTERM, for up to ten minutes if its states are large.
      terminationGracePeriodSeconds: 630
      # This and the container's context meet the Pod Security level `restricted`.
      securityContext:
        runAsNonRoot: true
        runAsUser: 10001
        fsGroup: 10001
        # By default, each mount would open the node's private files to the group again.
        fsGroupChangePolicy: OnRootMismatch
        seccompProfile: { type: RuntimeDefault }
      affinity:
        podAntiAffinity:
          requiredDuringSchedulingIgnoredDuringExecution:
            - topologyKey: kubernetes.io/hostname
              labelSelector:
                matchLabels: { app: counter }
      containers:
        - name: counter
          image: counter # Name your own image here.
          args: [serve]
          env:
            - name: POD
              valueFrom:
                fieldRef:
                  fieldPath: metadata.labels['apps.kubernetes.io/pod-index']
            - { name: CONSENSUS_CLUSTER, value: prod }
            - { name: CONSENSUS_DATA, value: /var/lib/counter/data }
            - { name: CONSENSUS_LISTEN, value: "0.0.0.0:4801" }
            - { name: CONSENSUS_HTTP, value: "0.0.0.0:4701" }
            - { name: CONSENSUS_TLS__DIR, value: /etc/counter/node-$(POD) }
            - { name: CONSENSUS_ADVERTISE, value: "counter-$(POD).counter:4801" }
            # This file sets the node's id, which changes when the volume is replaced.
            - { name: CONSENSUS_CONFIG, value: /etc/counter/node-$(POD)/consensus.toml }
          ports:
            - { name: https, containerPort: 4701 }
            - { name: peer, containerPort: 4801 }
          startupProbe:
            httpGet: { path: /livez, port: https, scheme: HTTPS }
            failureThreshold: 60
          livenessProbe:
            httpGet: { path: /livez, port: https, scheme: HTTPS }
          readinessProbe:
            httpGet: { path: /readyz, port: https, scheme: HTTPS }
          securityContext:
            allowPrivilegeEscalation: false
            readOnlyRootFilesystem: true
            capabilities: { drop: [ALL] }
          volumeMounts:
            - { name: data, mountPath: /var/lib/counter }
            # A subPath would not follow changes of a secret.
            - { name: node-1, mountPath: /etc/counter/node-1 }
            - { name: node-2, mountPath: /etc/counter/node-2 }
            - { name: node-3, mountPath: /etc/counter/node-3 }
      volumes:
        - { name: node-1, secret: { secretName: counter-node-1, defaultMode: 0440 } }
        - { name: node-2, secret: { secretName: counter-node-2, defaultMode: 0440 } }
        - { name: node-3, secret: { secretName: counter-node-3, defaultMode: 0440 } }
  volumeClaimTemplates:
    - metadata:
        name: data
      spec:
        accessModes: [ReadWriteOnce]
        resources:
          requests: { storage: 10Gi }
