# Three nodes with TLS and tokens. doc/operate/kubernetes.md has the two secrets that they need, and how the cluster is founded.
apiVersion: v1
kind: Service
metadata:
  name: xcron
spec:
  selector: {app: xcron}
  ports:
    - {name: api, port: 8000}
---
apiVersion: v1
kind: Service
metadata:
  name: xcron-peers
spec:
  clusterIP: None
  # No node is ready before it has found the others.
  publishNotReadyAddresses: true
  selector: {app: xcron}
  ports:
    - {name: peer, port: 8100}
    - {name: gossip, port: 8100, protocol: UDP}
    - {name: metrics, port: 9100}
---
apiVersion: policy/v1
kind: PodDisruptionBudget
metadata:
  name: xcron
spec:
  maxUnavailable: 1
  selector:
    matchLabels: {app: xcron}
---
apiVersion: apps/v1
kind: StatefulSet
metadata:
  name: xcron
spec:
  serviceName: xcron-peers
  replicas: 3
  # One node alone never becomes ready.
  podManagementPolicy: Parallel
  # Time to catch up before the next node stops.
  minReadySeconds: 20
  selector:
    matchLabels: {app: xcron}
  template:
    metadata:
      labels: {app: xcron}
    spec:
      terminationGracePeriodSeconds: 660
      automountServiceAccountToken: false
      # They would be variables that begin with XCRON_.
      enableServiceLinks: false
      securityContext:
        runAsNonRoot: true
        fsGroup: 65532
        fsGroupChangePolicy: OnRootMismatch
        seccompProfile: {type: RuntimeDefault}
      affinity:
        podAntiAffinity:
          requiredDuringSchedulingIgnoredDuringExecution:
            - topologyKey: kubernetes.io/hostname
              labelSelector:
                matchLabels: {app: xcron}
      containers:
        - name: xcron
          image: xcron:0.8.0
          env:
            # A pod that returns with an empty volume replaces the node that had its name.
            - name: XCRON_NAME
              valueFrom:
                fieldRef: {fieldPath: metadata.name}
            - name: POD_IP
              valueFrom:
                fieldRef: {fieldPath: status.podIP}
            - name: POD_NAMESPACE
              valueFrom:
                fieldRef: {fieldPath: metadata.namespace}
            - {name: XCRON_PUBLIC_URL, value: "https://xcron.$(POD_NAMESPACE).svc:8000"}
            - {name: XCRON_IDLE_WHEN_DRAINED, value: "true"}
            - {name: XCRON_PEER_LISTEN, value: "$(POD_IP):8100"}
            - {name: XCRON_FOUND, value: never}
            - {name: XCRON_JOIN, value: "xcron-0.xcron-peers:8100,xcron-1.xcron-peers:8100,xcron-2.xcron-peers:8100"}
            - {name: XCRON_SECRET_FILE, value: /etc/xcron/secret}
            - {name: XCRON_TLS_CERT_FILE, value: /etc/xcron/tls.crt}
            - {name: XCRON_TLS_KEY_FILE, value: /etc/xcron/tls.key}
            # Add the receivers inside the cluster, such as .shop.svc.cluster.local
            - {name: XCRON_FIRE_ALLOW_TARGETS, value: ""}
            - {name: XCRON_LOG_FORMAT, value: json}
            # For commands inside the pod.
            - {name: XCRON_API, value: "https://localhost:8000"}
            - {name: XCRON_CA_FILE, value: /etc/xcron/ca.crt}
            - {name: XCRON_TOKEN_FROM_SECRET, value: /etc/xcron/secret}
          ports:
            - {name: api, containerPort: 8000}
            - {name: metrics, containerPort: 9100}
          livenessProbe:
            httpGet: {path: /healthz, port: metrics}
            timeoutSeconds: 5
            failureThreshold: 6
          readinessProbe:
            httpGet: {path: "/readyz?scope=node", port: metrics}
            periodSeconds: 2
          # No limit on the processor: a throttled leader loses its lease.
          resources:
            requests: {cpu: 500m, memory: 1Gi}
            limits: {memory: 2Gi}
          securityContext:
            allowPrivilegeEscalation: false
            readOnlyRootFilesystem: true
            capabilities: {drop: [ALL]}
          volumeMounts:
            - {name: data, mountPath: /var/lib/xcron}
            - {name: keys, mountPath: /etc/xcron, readOnly: true}
      volumes:
        - name: keys
          projected:
            defaultMode: 0440
            sources:
              - secret: {name: xcron}
              - secret: {name: xcron-tls}
  volumeClaimTemplates:
    - metadata:
        name: data
      spec:
        accessModes: [ReadWriteOnce]
        resources:
          requests: {storage: 20Gi}
