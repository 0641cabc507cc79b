{{- with .Values.backup }}
{{- if and .location (not $.Values.restore.rehearsal) }}
{{- $labels := printf "{app.kubernetes.io/name: xcron-backup, app.kubernetes.io/instance: %s}" $.Release.Name }}
apiVersion: apps/v1
kind: Deployment
metadata: {name: {{ $.Release.Name }}-backup}
spec:
  # A location has one writer.
  strategy: {type: Recreate}
  selector: {matchLabels: {{ $labels }}}
  template:
    metadata: {labels: {{ $labels }}, annotations: {{ toJson $.Values.podAnnotations }}}
    spec:
      {{- include "xcron.pod" $ | nindent 6 }}
      serviceAccountName: {{ .serviceAccountName | default "default" }}
      # It can be killed at any time.
      terminationGracePeriodSeconds: 1
      containers:
        - args: [backup, follow, {{ quote .location }}, --keep, {{ quote .keep }}, --key-file, /etc/xcron/backup.key]
          {{- include "xcron.container" (dict "root" $ "api" (printf "https://%s:8000" (include "xcron.service" $)) "credentials" .credentials) | nindent 10 }}
{{- end }}
{{- end }}
