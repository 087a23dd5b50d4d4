# The image, with its tag or digest. It is required, because none is published.
image: ""
imagePullSecrets: [] # such as [{name: my-registry}]

# 3 or 5. Neither this nor `storage` can change after the installation.
voters: 3
storage:
  size: 4Gi
  className: "" # empty for the default class

# A Secret of yours with the bootstrap secret under the key `secret`. Empty lets Helm generate one.
# Set it for `helm template` and Argo CD, which would generate another each time.
existingSecret: ""

# Set no CPU limit: a throttled leader misses its heartbeats.
resources:
  requests: {cpu: 100m, memory: 128Mi}

placement:
  separateHosts: true # false lets voters share a host, for a test cluster
  nodeSelector: {}
  tolerations: []
  priorityClassName: ""

# True leaves the user and group ids to the platform, as OpenShift requires.
assignedUser: false

# The longest time for which a voter puts off its stop because the quorum needs it.
terminationGracePeriodSeconds: 3600

extraArgs: [] # further options of tenured, such as [--format-max=5]

redis:
  enabled: false # the Redis port, without TLS
  existingSecret: "" # as above, with the key `password`

# These need the Prometheus Operator.
monitoring:
  podMonitor: false
  alerts: false # the rules cover every release that a Prometheus scrapes, so turn them on in one
  labels: {} # by which your Prometheus selects both

# Who may connect to the voters, as in the `from` of a NetworkPolicy. An empty list admits nobody.
networkPolicy:
  enabled: false
  clients: [{podSelector: {}}] # sidecars, remote clients and Redis clients
  monitors: [{podSelector: {}}] # the metrics and the dashboard
