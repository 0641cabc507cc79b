{{- /* It is always there, because a rollback runs the hook of the revision that it returns to. */ -}}
apiVersion: batch/v1
kind: Job
metadata:
  name: {{ .Release.Name }}-drain
  annotations:
    # Before the cluster is initialised, there is nothing to drain.
    helm.sh/hook: pre-rollback{{ if not (and .Release.IsUpgrade (include "xcron.state" . | fromJson).initJob) }},pre-upgrade{{ end }}
    helm.sh/hook-delete-policy: before-hook-creation,hook-succeeded
spec:
  backoffLimit: 2
  template:
    metadata: {annotations: {{ toJson .Values.podAnnotations }}}
    spec:
      {{- include "xcron.pod" . | nindent 6 }}
      restartPolicy: Never
      containers:
        - command:
            - bash
            - -c
            - |
              # Without surplus pods it needs no cluster, so an upgrade can mend one that is down.
              for number in { {{- add .Values.replicas 63 }}..{{ .Values.replicas }}}; do
                pod={{ .Release.Name }}-$number
                getent hosts "$pod.{{ include "xcron.peers" . }}" >/dev/null || continue
                # 3: it is no member any more.
                xcron cluster drain "$pod" --wait || [ $? = 3 ] || exit 1
              done
          {{- include "xcron.container" (dict "root" . "api" (include "xcron.first" .)) | nindent 10 }}
