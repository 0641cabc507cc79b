{{- /*
Each secret is made only if the API server says that it is missing. As hooks, they are not part of the release, so no upgrade, rollback
or uninstall touches them. `helm template` cannot ask, and makes none.
*/ -}}
{{- define "xcron.secret" }}
---
apiVersion: v1
kind: Secret
metadata:
  name: {{ .name }}
  annotations:
    helm.sh/hook: pre-install,pre-upgrade
    helm.sh/hook-weight: "-1"
    helm.sh/hook-delete-policy: hook-failed
stringData: {{ toJson .data }}
{{- end }}

{{- $name := .Release.Name }}
{{- $namespace := .Release.Namespace }}
{{- if lookup "v1" "PersistentVolumeClaim" $namespace "" }}
  {{- if not (lookup "v1" "Secret" $namespace $name) }}
    {{- if or .Values.restore.location (lookup "v1" "PersistentVolumeClaim" $namespace (printf "data-%s-0" $name)) }}
      {{- fail (printf "existing data needs its old keys: create the secret %s from your copy (doc/operate/kubernetes.md)" $name) }}
    {{- end }}
    {{- include "xcron.secret" (dict "name" $name "data" (dict "secret" (randAlphaNum 48))) }}
  {{- end }}
  {{- with .Values.backup.keySecret }}
    {{- if and (ne . "none") (not (dig "data" "backup.key" "" (lookup "v1" "Secret" $namespace .))) }}
      {{- fail (printf "backup.keySecret: there is no secret %s with backup.key (doc/operate/kubernetes.md)" .) }}
    {{- end }}
  {{- end }}
  {{- if not (lookup "v1" "Secret" $namespace (print $name "-tls")) }}
    {{- $ca := "" }}
    {{- with (lookup "v1" "Secret" $namespace (print $name "-ca")).data }}
      {{- $ca = buildCustomCert (index . "ca.crt") (index . "ca.key") }}
    {{- else }}
      {{- $ca = genCA (print $name " CA") 10950 }}
      {{- include "xcron.secret" (dict "name" (print $name "-ca") "data" (dict "ca.crt" $ca.Cert "ca.key" $ca.Key)) }}
    {{- end }}
    {{- $service := include "xcron.service" . }}
    {{- $hosts := list "localhost" $name (print $name "." $namespace) $service (print $service ".cluster.local") (print "*." (include "xcron.peers" .)) }}
    {{- $node := genSignedCert $name nil (compact (append $hosts (urlParse .Values.publicUrl).hostname)) 730 $ca }}
    {{- include "xcron.secret" (dict "name" (print $name "-tls") "data" (dict "ca.crt" $ca.Cert "tls.crt" $node.Cert "tls.key" $node.Key)) }}
  {{- end }}
{{- end }}
