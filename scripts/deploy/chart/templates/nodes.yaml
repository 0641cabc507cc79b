{{- $labels := include "xcron.labels" . }}
{{- $seeds := list }}
{{- range until (int (min 3 .Values.replicas)) }}
  {{- $seeds = append $seeds (printf "%s-%d.%s:8100" $.Release.Name . (include "xcron.peers" $)) }}
{{- end -}}
apiVersion: v1
kind: Service
metadata: {name: {{ .Release.Name }}}
spec:
  selector: {{ $labels }}
  ports: [{name: api, port: 8000}]
---
apiVersion: v1
kind: Service
metadata: {name: {{ .Release.Name }}-peers}
spec:
  clusterIP: None
  # No node is ready before it has found the others.
  publishNotReadyAddresses: true
  selector: {{ $labels }}
  ports: [{name: peer, port: 8100}, {name: gossip, port: 8100, protocol: UDP}]
---
apiVersion: policy/v1
kind: PodDisruptionBudget
metadata: {name: {{ .Release.Name }}}
spec:
  maxUnavailable: 1
  selector: {matchLabels: {{ $labels }}}
---
apiVersion: apps/v1
kind: StatefulSet
metadata: {name: {{ .Release.Name }}}
spec:
  serviceName: {{ .Release.Name }}-peers
  replicas: {{ .Values.replicas }}
  # One node alone never becomes ready.
  podManagementPolicy: Parallel
  # Time to catch up before the next node stops.
  minReadySeconds: 20
  selector: {matchLabels: {{ $labels }}}
  template:
    metadata: {labels: {{ $labels }}, annotations: {{ toJson $.Values.podAnnotations }}}
    spec:
      {{- include "xcron.pod" . | nindent 6 }}
      terminationGracePeriodSeconds: 660
      {{- if .Values.onePerMachine }}
      affinity:
        podAntiAffinity:
          requiredDuringSchedulingIgnoredDuringExecution:
            - topologyKey: kubernetes.io/hostname
              labelSelector: {matchLabels: {{ $labels }}}
      {{- end }}
      topologySpreadConstraints:
        - topologyKey: topology.kubernetes.io/zone
          maxSkew: 1
          whenUnsatisfiable: {{ if .Values.zoneLabel }}DoNotSchedule{{ else }}ScheduleAnyway{{ end }}
          labelSelector: {matchLabels: {{ $labels }}}
      containers:
        - ports: [{name: api, containerPort: 8000}, {name: metrics, containerPort: 9100}]
          {{- with .Values.zoneLabel }}
          # A node without its zone would start, and give up the protection without an error.
          command: [bash, -c, ': "${XCRON_ZONE:?this pod has no label {{ . }}: see doc/operate/kubernetes.md}"; exec xcron serve']
          {{- end }}
          livenessProbe:
            httpGet: {path: /healthz, port: metrics}
            timeoutSeconds: 5
            failureThreshold: 6
          readinessProbe:
            httpGet: {path: "/readyz?scope=node", port: metrics}
            periodSeconds: 2
          {{- include "xcron.container" (dict "root" . "api" "https://localhost:8000" "data" true "resources" .Values.resources) | nindent 10 }}
            - {name: XCRON_NAME, valueFrom: {fieldRef: {fieldPath: metadata.name}}}
            - {name: POD_IP, valueFrom: {fieldRef: {fieldPath: status.podIP}}}
            {{- with .Values.zoneLabel }}
            - {name: XCRON_ZONE, valueFrom: {fieldRef: {fieldPath: "metadata.labels['{{ . }}']"}}}
            {{- end }}
            {{- range $name, $value := merge dict .Values.env (dict
              "XCRON_PEER_LISTEN" "$(POD_IP):8100"
              "XCRON_JOIN" (join "," $seeds)
              "XCRON_FOUND" "never"
              "XCRON_IDLE_WHEN_DRAINED" "true"
              "XCRON_PUBLIC_URL" (.Values.publicUrl | default (printf "https://%s:8000" (include "xcron.service" .)))
              "XCRON_SECRET_FILE" "/etc/xcron/secret"
              "XCRON_TLS_CERT_FILE" "/etc/xcron/tls.crt"
              "XCRON_TLS_KEY_FILE" "/etc/xcron/tls.key"
              "XCRON_FIRE_ALLOW_TARGETS" (join "," .Values.allowTargets)
              "XCRON_LOG_FORMAT" "json") }}
            - {name: {{ $name }}, value: {{ quote $value }}}
            {{- end }}
  volumeClaimTemplates:
    - metadata: {name: data}
      spec:
        accessModes: [ReadWriteOnce]
        {{- with .Values.storage.className }}
        storageClassName: {{ quote . }}
        {{- end }}
        resources: {requests: {storage: {{ .Values.storage.size }}}}
