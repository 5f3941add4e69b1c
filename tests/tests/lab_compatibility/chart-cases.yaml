# Values and their effect. `warns` is a text of the warning, `refuses` one of Helm's error, and `gives` has fields of the DaemonSet.
- values: |
    x-resources: &resources
      limits: {memory: 1Gi}
    neighsteer-node: {resources: *resources}
    neighsteer-dpu: {resources: *resources}
  gives: { /spec/template/spec/containers/0/resources/limits/memory: 1Gi }

# The usual values of other charts.
- values: "fullnameOverride: arp"
  gives: { /metadata/name: arp, /spec/template/spec/serviceAccountName: arp }
- { values: "nameOverride: arp", gives: { /metadata/name: arp } }
- { values: "namespaceOverride: net", gives: { /metadata/namespace: net } }
- { values: "fullnameOverride: arp", upgrade: true, warns: fullnameOverride, gives: { /metadata/name: neighsteer } }
- { values: "namespaceOverride: net", upgrade: true, warns: namespaceOverride, gives: { /metadata/namespace: ovn-kubernetes } }
- values: "commonLabels: {team: net, k8s-app: other}"
  warns: commonLabels.k8s-app
  gives:
    /metadata/labels/team: net
    /spec/template/metadata/labels: { k8s-app: neighsteer, mode: full, team: net }
    /spec/selector/matchLabels: { k8s-app: neighsteer, mode: full }
- { values: "commonAnnotations: {note: a}", gives: { /metadata/annotations/note: a } }
- { values: "rbac: {create: true}" }
- { values: "rbac: {create: false}" }
- { values: "revisionHistoryLimit: 3", gives: { /spec/revisionHistoryLimit: 3 } }
- { values: "extraEnv: [{name: A, value: b}]", gives: { /spec/template/spec/containers/0/env/2/name: A } }
- { values: "extraArgs: [--log=debug]", gives: { /spec/template/spec/containers/0/args/3: --log=debug } }
- values: "{extraVolumes: [{name: a, emptyDir: {}}], extraVolumeMounts: [{name: a, mountPath: /a}]}"
  gives: { /spec/template/spec/volumes/4/name: a, /spec/template/spec/containers/0/volumeMounts/5/name: a }
- values: "image: {registry: r.example, repository: a, tag: b, digest: 'sha256:0'}"
  gives: { /spec/template/spec/containers/0/image: "r.example/a:b@sha256:0" }

# Unknown keys. Kubernetes judges those in its own types, so they must reach it.
- { values: "monitorng: {enableServiceMonitor: true}", refuses: monitorng }
- { values: "tags: {ovs-node: true}", refuses: ovs-node }
- { values: "image: {tga: a, tag: b}", refuses: tga }
- { values: "resources: {limits: {memroy: 1Gi}}", refuses: memroy }
- { values: "neighsteer-node: {resources: {limts: {}}}", refuses: limts }
- values: "affinity: {nodeAffinity: {requiredDuringSchedulingIgnoredDuringExecution: {nodeSelectorTerms: [{matchExpresions: []}]}}}"
  refuses: matchExpresions
- { values: "livenessProbe: {enabled: true}", gives: { /spec/template/spec/containers/0/livenessProbe/enabled: true } }
- { values: "affinity: {nodeAffinity: {required: {}}}", gives: { /spec/template/spec/affinity/nodeAffinity/required: {} } }
- { values: "tolerations: [{efect: NoSchedule}]", gives: { /spec/template/spec/tolerations: [{ efect: NoSchedule }] } }
- { values: "volumes: [{name: a, secret: {nmae: b}}]", gives: { /spec/template/spec/volumes/4/secret/nmae: b } }
- { values: "{serviceDaemonSet: {resources: {cpu: 1}}, dpuCluster: {hostsSecret: a}}" }

# Other types, and conflicts.
- { values: "image: a:b", refuses: /image }
- { values: "image: {pullPolicy: always}", refuses: /image/pullPolicy }
- { values: "imagePullSecrets: [pull]", refuses: /imagePullSecrets }
- { values: "serviceAccount: mine", refuses: /serviceAccount }
- { values: "securityContext: {capabilities: {add: BPF}}", refuses: /capabilities/add }
- { values: "fullnameOverride: Not one", refuses: /fullnameOverride }
- { values: "steer: ture", refuses: 'steer="ture" is neither true nor false' }
- { values: "heal: {enabled: false}", refuses: neither true nor false }
- { values: "rbac: {create: flase}", refuses: rbac.create= }
- { values: "dpuCluster: {enabled: auto}", refuses: dpuCluster.enabled= }
- { values: "securityContext: {readOnlyRootFilesystem: auto}", refuses: readOnlyRootFilesystem= }
- { values: "global: {neighsteer: {remove: flase}}", refuses: neither true nor false }
- { values: "global: {neighsteer: {settings: {heal: flase}}}", refuses: neither true nor false }
- { values: "podLabels: {mode: other}", warns: podLabels.mode, gives: { /spec/template/metadata/labels/mode: full } }
- { values: "podAnnotations: {neighsteer/settings: a}", warns: neighsteer/settings }
- { values: "enabled: false", warns: parent chart }
- { values: "{steer: true, global: {neighsteer: {settings: {disable-udn-arp-ndp-flood: false}}}}", warns: contradicts }
- { values: "{steer: true, neighsteer-node: {settings: {enable-network-segmentation: false}}}" }
- values: "nodeSelector: {canary: true, rack: 7}"
  warns: nodeSelector.canary
  gives: { /spec/template/spec/nodeSelector: { kubernetes.io/os: linux, canary: "true", rack: "7" } }
- { values: "podAnnotations: {port: 9478}", warns: podAnnotations.port, gives: { /spec/template/metadata/annotations/port: "9478" } }
- values: "{extraArgs: [--steer], global: {neighsteer: {remove: true}}}"
  warns: extraArgs
  gives: { /spec/template/spec/containers/0/args/3: null }
- { values: "image: {registry: r.example/, tag: b}", gives: { /spec/template/spec/containers/0/image: "r.example/neighsteer:b" } }
