{{/*
Decides whether this revision initialises the cluster, and returns the data of the ConfigMap NAME-state:

  initJob   the only Job that may initialise the cluster; empty once a cluster has existed
  restored  the restore values from which that cluster was made

An upgrade initialises only with evidence that the installation did not: its Job is unfinished and no pod is ready, or it
created nothing. Empty volumes are no such evidence, because a cluster that has lost them needs a restore.
*/}}
{{- define "xcron.state" }}
{{- $name := .Release.Name }}
{{- $namespace := .Release.Namespace }}
{{- $first := print $name "-found" }}
{{- /* A release that the chart of 0.3.0 installed has no ConfigMap. */}}
{{- $before := (lookup "v1" "ConfigMap" $namespace (print $name "-state")).data | default (dict "initJob" $first) }}
{{- $job := dict }}
{{- with $before.initJob }}{{ $job = lookup "batch/v1" "Job" $namespace . }}{{ end }}
{{- $nodes := lookup "apps/v1" "StatefulSet" $namespace $name }}
{{- $hasClaims := false }}
{{- range (lookup "v1" "PersistentVolumeClaim" $namespace "").items }}
  {{- if and (hasPrefix (printf "data-%s-" $name) .metadata.name) (eq (dig "labels" "app.kubernetes.io/instance" "" .metadata) $name) }}
    {{- $hasClaims = true }}
  {{- end }}
{{- end }}
{{- $hasSucceeded := dig "status" "succeeded" 0 $job }}
{{- $isReady := dig "status" "readyReplicas" 0 $nodes }}
{{- $isUnfinished := and $before.initJob (not $hasSucceeded) (not $isReady) (or $job (not (or $nodes $hasClaims))) }}
{{- $restore := include "xcron.restore" . }}
{{- with .Values.restore }}
  {{- if and (not .location) (or .history .rehearsal (ne .until "latest")) }}
    {{- fail "restore.until, restore.history and restore.rehearsal need restore.location" }}
  {{- end }}
{{- end }}
{{- if and .Values.found (or .Release.IsInstall $isUnfinished) }}
  {{- if and $restore .Release.IsInstall $hasClaims }}
    {{- fail "a restore needs empty volumes: delete the volume claims of the old cluster first (doc/operate/kubernetes.md)" }}
  {{- end }}
  {{- /* A Job cannot be changed, so each attempt has its own name. */}}
  {{- toJson (dict "initJob" (ternary $first (print $first "-" .Release.Revision) .Release.IsInstall) "restored" "") }}
{{- else }}
  {{- $restored := and .Release.IsUpgrade (or $before.restored (and $hasSucceeded (dig "metadata" "annotations" "xcron/restore" "" $job))) | default "" }}
  {{- /* The chart of 0.3.0 kept no state, and allowed the values of its restore to stay. NOTES.txt says that they have no effect. */}}
  {{- if and .Release.IsUpgrade (not (hasKey $before "restored")) }}
    {{- $restored = $restore }}
  {{- end }}
  {{- if and $restore (not (and $isReady (eq $restore $restored))) }}
    {{- fail "nothing would be restored. To restore, uninstall, delete the volume claims, and install with found=true. Otherwise remove the restore values (doc/operate/kubernetes.md)" }}
  {{- end }}
  {{- toJson (dict "initJob" "" "restored" $restored) }}
{{- end }}
{{- end }}

{{/* The flags of the restore as a JSON list, or nothing. */}}
{{- define "xcron.restore" }}
{{- with .Values.restore }}
{{- if .location }}
  {{- $flags := list "--from-backup" .location "--until" .until }}
  {{- with .history }}{{ $flags = concat $flags (list "--history" .) }}{{ end }}
  {{- if .rehearsal }}{{ $flags = append $flags "--rehearsal" }}{{ end }}
  {{- toJson $flags }}
{{- end }}
{{- end }}
{{- end }}
