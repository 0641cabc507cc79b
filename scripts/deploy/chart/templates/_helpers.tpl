{{- define "xcron.labels" -}}
{app.kubernetes.io/name: xcron, app.kubernetes.io/instance: {{ .Release.Name }}}
{{- end }}

{{- define "xcron.service" }}{{ .Release.Name }}.{{ .Release.Namespace }}.svc{{ end }}
{{- define "xcron.peers" }}{{ .Release.Name }}-peers.{{ .Release.Namespace }}.svc{{ end }}
{{- define "xcron.first" }}https://{{ .Release.Name }}-0.{{ include "xcron.peers" . }}:8000{{ end }}

{{/* What all pods share. */}}
{{- define "xcron.pod" -}}
automountServiceAccountToken: false
# They would be variables that begin with XCRON_.
enableServiceLinks: false
imagePullSecrets: {{ toJson .Values.imagePullSecrets }}
nodeSelector: {{ toJson .Values.nodeSelector }}
tolerations: {{ toJson .Values.tolerations }}
{{- with .Values.priorityClassName }}
priorityClassName: {{ quote . }}
{{- end }}
securityContext:
  runAsNonRoot: true
  fsGroup: 65532
  fsGroupChangePolicy: OnRootMismatch
  seccompProfile: {type: RuntimeDefault}
volumes:
  - {name: scratch, emptyDir: {}}
  - name: keys
    projected:
      defaultMode: 0440
      sources:
        - secret: {name: {{ .Release.Name }}}
        - secret: {name: {{ .Release.Name }}-tls}
        {{- if not (has .Values.backup.keySecret (list "" "none" .Release.Name)) }}
        - secret: {name: {{ quote .Values.backup.keySecret }}, items: [{key: backup.key, path: backup.key}]}
        {{- end }}
{{- end }}

{{/* What all containers share. It ends inside `env`. */}}
{{- define "xcron.container" -}}
name: xcron
image: {{ quote .root.Values.image }}
resources: {{ toJson (.resources | default (dict "requests" (dict "cpu" "100m" "memory" "128Mi") "limits" (dict "memory" "512Mi"))) }}
securityContext:
  allowPrivilegeEscalation: false
  readOnlyRootFilesystem: true
  capabilities: {drop: [ALL]}
volumeMounts:
  - {name: keys, mountPath: /etc/xcron, readOnly: true}
  - {name: scratch, mountPath: /tmp}
  {{- if .data }}
  - {name: data, mountPath: /var/lib/xcron}
  {{- end }}
{{- with .credentials }}
envFrom: [{secretRef: {name: {{ quote . }}}}]
{{- end }}
env:
  - {name: XCRON_API, value: {{ quote .api }}}
  - {name: XCRON_CA_FILE, value: /etc/xcron/ca.crt}
  - {name: XCRON_TOKEN_FROM_SECRET, value: /etc/xcron/secret}
{{- end }}
