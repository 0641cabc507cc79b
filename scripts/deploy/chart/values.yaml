# doc/operate/kubernetes.md explains the chart.
image: xcron:0.8.0
imagePullSecrets: []
# Lower it only through Helm, which drains the last pods first.
replicas: 3
# Initialise the cluster. An upgrade does so only if the installation failed before that.
found: true
# Private names and networks that callbacks may go to, such as [.shop.svc.cluster.local]
allowTargets: []
# Where long jobs report. Default: the service. The chart's certificate covers its host.
publicUrl: ""
# Further settings, such as {XCRON_GROUPS: "128"}
env: {}

storage:
  size: 20Gi
  className: ""
# The memory limit is the node's budget. No limit on the processor: a throttled leader loses its lease.
resources:
  requests: {cpu: 500m, memory: 1Gi}
  limits: {memory: 2Gi}
# Without it, one machine can take a majority with it.
onePerMachine: true
nodeSelector: {}
tolerations: []
# The pod label that holds each node's zone. Kubernetes 1.35 and later set topology.kubernetes.io/zone.
zoneLabel: ""
# These two apply to all pods: the nodes, the backup and the jobs.
podAnnotations: {}
priorityClassName: ""

backup:
  # Required: s3://BUCKET/PATH for a continuous backup, or none.
  location: ""
  # Required with a location: the secret that has your key as backup.key, or none to upload the backup unencrypted.
  # Keep a copy of the key outside Kubernetes. A restore uses it too.
  keySecret: ""
  keep: 7
  # A secret with AWS_ variables, or a service account with a role. A restore uses them too.
  credentials: ""
  serviceAccountName: ""

restore:
  # The installation founds the cluster from this backup, with runs on hold.
  location: ""
  until: latest
  # The id of the cluster to restore, if the job's log asks for a choice.
  history: ""
  # Restore a copy that can neither send callbacks nor write to the backup.
  rehearsal: false

# These need the Prometheus Operator.
monitoring:
  enabled: false
  labels: {}
  # --set-file monitoring.rules=scripts/deploy/alerts.yml
  rules: ""
