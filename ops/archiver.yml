# Continuous backups of the cluster in statefulset.yml: see docs/backup.md#continuous-backups.
# Build the image from archiver.Containerfile, and create the two secrets:
#
#   counter tls client tls archiver --role operate
#   kubectl create secret generic archiver-tls --from-file tls/archiver
#   kubectl create secret generic archiver-s3 --from-env-file aws.env
apiVersion: apps/v1
kind: Deployment
metadata:
  name: archiver
spec:
  replicas: 1
  strategy: { type: Recreate }
  selector:
    matchLabels: { app: archiver }
  template:
    metadata:
      labels: { app: archiver }
    spec:
      enableServiceLinks: false
      securityContext:
        runAsNonRoot: true
        runAsUser: 10001
        fsGroup: 10001
        seccompProfile: { type: RuntimeDefault }
      containers:
        - name: archiver
          image: archiver # Name your own image here.
          args:
            - backup
            - follow
            - s3://backups/counter
            - --keep=14d
            - --addr=counter-1.counter:4701,counter-2.counter:4701,counter-3.counter:4701
            - --tls-dir=/etc/archiver/tls
          envFrom:
            - secretRef: { name: archiver-s3 }
          securityContext:
            allowPrivilegeEscalation: false
            readOnlyRootFilesystem: true
            capabilities: { drop: [ALL] }
          volumeMounts:
            - { name: tls, mountPath: /etc/archiver/tls }
      volumes:
        - { name: tls, secret: { secretName: archiver-tls, defaultMode: 0440 } }
