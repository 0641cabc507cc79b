{{- $state := include "xcron.state" . | fromJson }}
{{- $restore := include "xcron.restore" . -}}
# A hook is not part of the release, so a rollback does not bring back an earlier state.
apiVersion: v1
kind: ConfigMap
metadata:
  name: {{ .Release.Name }}-state
  annotations: {helm.sh/hook: "pre-install,pre-upgrade", helm.sh/hook-weight: "1"}
data: {{ toJson $state }}
{{- if $state.initJob }}
{{- if and .Release.IsUpgrade (lookup "apps/v1" "StatefulSet" .Release.Namespace .Release.Name) }}
---
# A rolling update would replace one pod and wait until it is ready, but no pod is ready before all of them run.
# This hook has the name of the StatefulSet, so Helm deletes that with its pods, and then creates it anew. The volumes stay.
apiVersion: apps/v1
kind: StatefulSet
metadata:
  name: {{ .Release.Name }}
  annotations: {helm.sh/hook: pre-upgrade, helm.sh/hook-delete-policy: "before-hook-creation,hook-succeeded,hook-failed"}
spec:
  serviceName: {{ .Release.Name }}-peers
  replicas: 0
  selector: {matchLabels: {{ include "xcron.labels" . }}}
  template:
    metadata: {labels: {{ include "xcron.labels" . }}}
    spec:
      {{- include "xcron.pod" . | nindent 6 }}
      containers:
        - {{- include "xcron.container" (dict "root" . "api" "") | nindent 10 }}
{{- end }}
---
# Not a hook: `helm install --wait` would wait for the pods first, and they wait for this.
apiVersion: batch/v1
kind: Job
metadata:
  name: {{ $state.initJob }}
  labels: {app.kubernetes.io/name: xcron-found, app.kubernetes.io/instance: {{ .Release.Name }}}
  annotations: {xcron/restore: {{ quote $restore }}}
spec:
  template:
    metadata: {annotations: {{ toJson .Values.podAnnotations }}}
    spec:
      {{- include "xcron.pod" . | nindent 6 }}
      restartPolicy: Never
      serviceAccountName: {{ .Values.backup.serviceAccountName | default "default" }}
      containers:
        - command:
            - bash
            - -c
            - |
              # A rollback creates the Job of an earlier revision again.
              [ "$INIT_JOB" = {{ $state.initJob }} ] || { echo "a later revision has superseded this job: nothing was done"; exit; }
              # A pod that is still starting may have the data of an existing cluster.
              for host in {{ .Release.Name }}-{0..{{ sub .Values.replicas 1 }}}.{{ include "xcron.peers" . }}; do
                echo "waiting for $host"
                until (: <"/dev/tcp/$host/8100") 2>/dev/null; do sleep 1; done
              done
              # A restore fails on an existing cluster, so that nobody takes that for the restored one.
              [ $# = 0 ] && xcron cluster status 2>/dev/null || xcron cluster init "$@"
            - found
          {{- with $restore }}
          args: [{{ range fromJsonArray . }}{{ quote . }}, {{ end }}--key-file, /etc/xcron/backup.key
            {{- with $.Values.env.XCRON_GROUPS }}, --groups, {{ quote . }}{{ end }}]
          {{- end }}
          {{- include "xcron.container" (dict "root" . "api" (include "xcron.first" .) "credentials" .Values.backup.credentials "resources" (and .Values.restore.location .Values.resources)) | nindent 10 }}
            - {name: INIT_JOB, valueFrom: {configMapKeyRef: {name: {{ .Release.Name }}-state, key: initJob}}}
{{- end }}
