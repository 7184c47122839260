# Backs up the cluster in statefulset.yaml every night, and keeps the last seven backups on a separate volume.
#
#   kubectl apply --filename cronjob.yaml
#   kubectl create job first-backup --from cronjob/shop-backup
apiVersion: v1
kind: PersistentVolumeClaim
metadata:
  name: shop-backups
spec:
  accessModes: [ReadWriteOnce]
  resources: {requests: {storage: 50Gi}}
---
apiVersion: batch/v1
kind: CronJob
metadata:
  name: shop-backup
spec:
  schedule: "0 3 * * *"
  timeZone: Etc/UTC
  concurrencyPolicy: Forbid
  jobTemplate:
    spec:
      activeDeadlineSeconds: 3600
      template:
        spec:
          restartPolicy: Never
          automountServiceAccountToken: false
          securityContext:  # This must match the StatefulSet, because both mount the same volume.
            runAsNonRoot: true
            fsGroup: 10001
            fsGroupChangePolicy: OnRootMismatch
          affinity:
            podAffinity:  # Only pods on the same node can share a ReadWriteOnce volume.
              requiredDuringSchedulingIgnoredDuringExecution:
                - topologyKey: kubernetes.io/hostname
                  labelSelector: {matchLabels: {statefulset.kubernetes.io/pod-name: shop-0}}
          containers:
            - name: backup
              image: shop
              imagePullPolicy: IfNotPresent
              command: [dbaccessor, backup, /var/lib/shop/member, /srv/backups, --keep, "7"]
              volumeMounts:
                # The backup reads the member's certificate from here, and records its time here for the metrics.
                - {name: data, mountPath: /var/lib/shop}
                - {name: backups, mountPath: /srv/backups}
          volumes:
            - {name: data, persistentVolumeClaim: {claimName: data-shop-0}}
            - {name: backups, persistentVolumeClaim: {claimName: shop-backups}}
