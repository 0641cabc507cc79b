{{- with .Values.backup }}
{{- if not (or .location $.Values.restore.rehearsal) }}
  {{- fail "a cluster needs a place for its backup: set backup.location to s3://BUCKET/PATH, or to none" }}
{{- end }}
{{- if and (ne .location "none") (not $.Values.restore.rehearsal) }}
{{- if not .keySecret }}
  {{- fail (printf "a backup contains secrets, so it needs a key: set backup.keySecret to a secret with backup.key, or to none. If the secret %s has that key already, name it (doc/operate/kubernetes.md)" $.Release.Name) }}
{{- end }}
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
        - args: [backup, follow, {{ quote .location }}, --keep, {{ quote .keep }}, --key-file, {{ eq .keySecret "none" | ternary "none" "/etc/xcron/backup.key" }}]
          {{- include "xcron.container" (dict "root" $ "api" (printf "https://%s:8000" (include "xcron.service" $)) "credentials" .credentials) | nindent 10 }}
{{- end }}
{{- end }}
