# docs/operations/kubernetes.md has the commands.

# Of the Service and the pods; it cannot be changed later. Without it, that of the release.
name: null

# The number of nodes, at least 3. Without it, a new cluster has 3 and an existing one keeps its size.
# A smaller size decommissions the last nodes, and deletes their claims once they have handed over their data.
size: null

image: ringmaster:0.11.0
# Of the update job, if `image` is older than the chart.
jobImage: null

# The volume of each node; Kubernetes cannot change these later. 10Gi are enough for 5 million small keys.
storage:
  size: 10Gi
  className: null

# No limit of CPU: a throttled node answers late and is marked dead.
resources:
  requests: {cpu: 500m, memory: 1Gi}
  limits: {memory: 2Gi}

# The name of a secret of your own. Without it, the release's secret is generated unless it exists.
secret: null

clusterDomain: cluster.local

# null leaves the choice to the platform, as OpenShift requires.
userId: 65532

# Spreads the pods evenly over zones, and gives each node the zone of its machine. It creates a ClusterRole.
# "preferred" also schedules a pod whose existing volume makes the zones uneven.
zones: false

# Serves Redis clients at port 6379, with TLS.
redis: false

# Further settings of ringd, such as {name: RINGD_REDIS_OVERLAP, value: "true"}.
env: []

# Further fields of every pod's spec, such as imagePullSecrets, nodeSelector and tolerations.
# Maps are merged with those of the chart. Jobs ignore initContainers and the rules that spread pods, and the update job keeps its account.
pod: {}

backup:
  # The name of a PersistentVolumeClaim of your own, which turns backups on.
  claim: null
  schedule: "0 3 * * *"
  # The latest backups, and the last one of so many days and weeks; 0 turns one of the latter off.
  keep: 14
  keepDaily: 7
  keepWeekly: 8

# A ServiceMonitor and the alerts, for the Prometheus Operator.
monitoring:
  enabled: false
  labels: {}
