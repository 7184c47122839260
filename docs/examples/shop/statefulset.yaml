# Three shop pods, each with a `dbaccessor serve` sidecar. This requires Kubernetes 1.29 and three nodes.
# Build and push the image, and put its name in every `image:` field here and in cronjob.yaml. Then run:
#
#   python -m dbaccessor.authority found secret
#   kubectl create secret generic shop-authority --from-file secret/authority.json
#   kubectl apply --filename statefulset.yaml
#   until kubectl wait pod/shop-0 --for condition=Ready; do sleep 5; done
#   kubectl exec shop-0 --container shop -- alembic upgrade head
apiVersion: v1
kind: Service
metadata:
  name: shop-members
spec:
  clusterIP: None
  publishNotReadyAddresses: true  # A member only becomes ready after it has reached the others.
  selector: {app: shop}
  ports: [{name: dqlite, port: 17666}, {name: metrics, port: 17667}]
---
apiVersion: policy/v1
kind: PodDisruptionBudget
metadata:
  name: shop
spec:
  maxUnavailable: 1
  selector: {matchLabels: {app: shop}}
---
apiVersion: apps/v1
kind: StatefulSet
metadata:
  name: shop
spec:
  serviceName: shop-members
  replicas: 3
  podManagementPolicy: Parallel  # A single pod has no quorum, so it would never become ready.
  # With Parallel, a rolling update would stop a pod while another is down, and lose the quorum.
  # See docs/how-to/containers.md for how to replace the pods after a change.
  updateStrategy: {type: OnDelete}
  selector: {matchLabels: {app: shop}}
  template:
    metadata:
      labels: {app: shop}
    spec:
      terminationGracePeriodSeconds: 120  # The shop stops first, and the member may then need up to 90 s.
      securityContext:
        runAsNonRoot: true
        fsGroup: 10001
        fsGroupChangePolicy: OnRootMismatch  # Otherwise every mount would make the member's key group-readable.
      topologySpreadConstraints:
        - maxSkew: 1
          minDomains: 3  # Otherwise two members could share a node, and one failure would lose the quorum.
          topologyKey: kubernetes.io/hostname
          whenUnsatisfiable: DoNotSchedule
          labelSelector: {matchLabels: {app: shop}}
      initContainers:
        - name: member
          image: shop
          imagePullPolicy: IfNotPresent
          restartPolicy: Always  # This makes it a sidecar, which starts before the shop and stops after it.
          command: [dbaccessor, serve]
          env:
            - {name: POD, valueFrom: {fieldRef: {fieldPath: metadata.name}}}
            - {name: DBACCESSOR_ADDRESS, value: $(POD).shop-members}
            - name: DBACCESSOR_MEMBERS
              value: shop-0=shop-0.shop-members,shop-1=shop-1.shop-members,shop-2=shop-2.shop-members
            - {name: DBACCESSOR_LISTEN, value: 0.0.0.0}
            - {name: DBACCESSOR_SECRET, value: /run/secrets/shop/authority.json}
            - {name: DBACCESSOR_METRICS_LISTEN, value: ":17667"}
            - {name: DBACCESSOR_BACKUP_INTERVAL_HOURS, value: "24"}  # Matches the schedule in cronjob.yaml.
          ports: [{name: metrics, containerPort: 17667}]
          # 512 MiB plus three times the data, assuming 512 MiB of data. No limits are set, because CPU
          # throttling causes failovers, and a memory limit would kill one leader after another.
          resources: {requests: {memory: 2Gi, cpu: 500m}}
          # The shop starts once this probe passes. It never times out, because a restart would only prolong a slow start.
          startupProbe:
            exec: {command: [dbaccessor, ready]}
            periodSeconds: 5
            timeoutSeconds: 10
            failureThreshold: 2147483647
          readinessProbe: {exec: {command: [dbaccessor, ready]}, timeoutSeconds: 10}
          # This only checks that the process responds, so losing the quorum doesn't restart any members.
          livenessProbe: {httpGet: {path: /livez, port: 17667}, timeoutSeconds: 10, failureThreshold: 12}
          volumeMounts:
            - {name: data, mountPath: /var/lib/shop}
            - {name: authority, mountPath: /run/secrets/shop, readOnly: true}
      containers:
        - name: shop
          image: shop
          imagePullPolicy: IfNotPresent
          env:
            - {name: DATABASE_URL, value: "dbaccessor:///main?directory=/var/lib/shop/member"}
          ports: [{name: http, containerPort: 8000}]
          readinessProbe: {tcpSocket: {port: http}}  # Otherwise a shop that crashes on startup would count as ready.
          resources: {requests: {memory: 256Mi, cpu: 100m}}  # Eviction is based on the whole pod's requests.
          volumeMounts:
            - {name: data, mountPath: /var/lib/shop}
      volumes:
        - {name: authority, secret: {secretName: shop-authority, defaultMode: 0440}}
  volumeClaimTemplates:
    - metadata: {name: data}
      spec:
        accessModes: [ReadWriteOnce]
        resources: {requests: {storage: 10Gi}}  # At least six times the data, plus 1 GiB.
