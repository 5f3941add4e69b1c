# Values that this release's chart rendered. `warns` is a text of today's warning, and `gives` has fields of today's DaemonSet.
- values: |
    x-resources: &resources
      limits: {memory: 1Gi}
    neighsteer-node: {resources: *resources}
    neighsteer-dpu: {resources: *resources}
  warns: x-resources
  gives: { /spec/template/spec/containers/0/resources/limits/memory: 1Gi }
- values: "global: {neighsteer: {image: {tag: 0.1.0}}}"
  warns: maxSurge
  gives: { /spec/updateStrategy/rollingUpdate: { maxUnavailable: 5% } }
- values: "global: {image: {tag: v0.1.0-arm64}}"
  warns: maxSurge
  gives: { /spec/updateStrategy/rollingUpdate: { maxUnavailable: 5% } }

# The usual values of other charts.
- values: "fullnameOverride: arp"
  warns: fullnameOverride
  gives: { /metadata/name: arp, /spec/template/spec/serviceAccountName: arp }
- { values: "nameOverride: arp", warns: nameOverride, gives: { /metadata/name: arp } }
- { values: "namespaceOverride: net", warns: namespaceOverride, gives: { /metadata/namespace: net } }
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

# Unknown keys.
- { values: "monitorng: {enableServiceMonitor: true}", warns: monitorng }
- { values: "tags: {ovs-node: true}", warns: tags.ovs-node }
- { values: "image: {tga: a, tag: b}", warns: image.tga, gives: { /spec/template/spec/containers/0/image: "neighsteer:b" } }
- { values: "resources: {limits: {memroy: 1Gi}}", warns: resources.limits.memroy }
- { values: "neighsteer-node: {resources: {limts: {}}}", warns: neighsteer-node.resources.limts }
- { values: "livenessProbe: {enabled: true}", warns: livenessProbe.enabled }
- { values: "affinity: {nodeAffinity: {required: {}}}", warns: affinity.nodeAffinity.required }
- { values: "networkPolicy: {from: [{podSelector: {labels: {}}}]}", warns: podSelector.labels }
- { values: "tolerations: [{efect: NoSchedule}]", warns: efect, gives: { /spec/template/spec/tolerations: [{ operator: Exists }] } }
- values: "{volumes: [{name: a, secret: {nmae: b}}], volumeMounts: [{name: a, mountPath: /a}]}"
  warns: nmae
  gives: { /spec/template/spec/containers/0/volumeMounts/5: null }

# Other types, and conflicts.
- { values: "image: a:b", warns: image }
- { values: "image: {pullPolicy: always}", warns: image.pullPolicy }
- { values: "imagePullSecrets: [pull]", warns: imagePullSecrets }
- { values: "steer: 'no'", warns: steer }
- { values: "serviceAccount: mine", warns: serviceAccount }
- { values: "securityContext: {capabilities: {add: BPF}}", warns: capabilities.add }
- { values: "fullnameOverride: Not one", warns: fullnameOverride, gives: { /metadata/name: neighsteer } }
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
