{{- /* The parts of an agent's pod that several values make. "top" is the chart's values, "kind" those of one kind of node. */}}

{{- /* The image, as JSON. Below another chart, `global.image` is that chart's program. */}}
{{- define "neighsteer.image" }}
{{- $image := dict "repository" "neighsteer" "tag" .Chart.AppVersion "pullPolicy" "IfNotPresent" }}
{{- $default := $image.repository }}
{{- range $given := list (.Chart.IsRoot | ternary .Values.global.image nil) .Values.global.neighsteer.image .Values.image }}
{{- range $key, $value := $given }}
{{- /* A number of a values file is a float, which would print as 2.0261227e+07. */}}
{{- $text := kindIs "float64" $value | ternary (toJson $value) (toString $value) }}
{{- $_ := set $image $key ($value | empty | ternary (get $image $key) $text) }}
{{- end }}
{{- end }}
{{- $own := .Values.image | default dict }}
{{- if and $own.registry (or $own.repository (eq $image.repository $default)) }}
{{- /* The default of a published chart begins with a registry. */}}
{{- $_ := set $image "repository" (print (trimSuffix "/" $own.registry) "/" ($own.repository | default (regexReplaceAll "^[^/]*/" $default ""))) }}
{{- end }}
{{- $isDigest := regexMatch "^@?sha[0-9]+:" $image.tag }}
{{- $_ := set $image "reference" (print $image.repository ($isDigest | ternary (print "@" (trimPrefix "@" $image.tag)) (print ":" $image.tag))) }}
{{- if and $own.digest (not (contains "@" $image.reference)) }}
{{- $_ := set $image "reference" (print $image.reference "@" $own.digest) }}
{{- end }}
{{- toJson $image }}
{{- end }}

{{- /* The account's name as YAML, which quotes one such as "123". */}}
{{- define "neighsteer.serviceAccountName" }}
{{- (.Values.serviceAccount | default dict).name | default .Values._derived.name | toYaml }}
{{- end }}

{{- /* A kind's maxSurge, or nothing. Kubernetes allows only one of it and maxUnavailable. */}}
{{- define "neighsteer.maxSurge" }}
{{- $surge := hasKey . "maxSurge" | ternary .maxSurge "5%" | toString }}
{{- if and (not (has $surge (list "0" "0%"))) (has (toString .maxUnavailable) (list "5%" "0" "0%")) }}
{{- $surge }}
{{- end }}
{{- end }}

{{- /* The agent's configuration file. */}}
{{- define "neighsteer.settings" }}
{{- $shared := .top.global.neighsteer }}
{{- $ports := dict "http" (printf "127.0.0.1:%v" $shared.localPort) }}
{{- /* The pod is on the host's network, so the metrics port is open only for a user who asks for metrics. */}}
{{- $monitoring := .top.monitoring }}
{{- if or $monitoring.enableMetrics $monitoring.enableServiceMonitor $monitoring.enablePrometheusRule $monitoring.enableDashboard $shared.metricsFrom }}
{{- $address := regexReplaceAll "^[^\\[]*:.*$" $shared.metricsAddress "[${0}]" }}
{{- $_ := set $ports "metrics" (printf "%s:%v" $address $shared.metricsPort) }}
{{- end }}
{{- with $shared.metricsFrom }}
{{- $_ := set $ports "metrics-from" . }}
{{- end }}
{{- $own := .kind.settings | default dict }}
{{- $settings := mergeOverwrite (deepCopy $shared.settings) (deepCopy $own) $ports (dict "mode" .kind.mode) }}
{{- if and .top.steer (dig "enable-network-segmentation" true $own) (dig "disable-udn-arp-ndp-flood" true $own) }}
{{- $settings = set (omit $settings "enable-network-segmentation" "disable-udn-arp-ndp-flood") "steer" true }}
{{- else if eq (toString .top.steer) "false" }}
{{- $settings = omit $settings "disable-udn-arp-ndp-flood" }}
{{- end }}
{{- if kindIs "bool" .top.heal }}
{{- $_ := set $settings "heal" (and .top.heal (dig "heal" true $own)) }}
{{- end }}
{{- if eq .kind.mode "dpu-host" }}
{{- /* There is no Open vSwitch to steer, and no router that needs the nodes. */}}
{{- $settings = omit $settings "nodes" "node-bindings" "steer" "enable-network-segmentation" "disable-udn-arp-ndp-flood" "heal" }}
{{- end }}
{{- if .top._derived.lacksHosts }}
{{- $settings = omit $settings "nodes" }}
{{- end }}
{{- if $shared.remove }}
{{- /* After `cleanup`, an agent that adds nothing keeps the pod ready. */}}
{{- $settings = mergeOverwrite (omit $settings "nodes" "node-bindings" "steer" "disable-udn-arp-ndp-flood" "flows" "heal" "tag") (dict "datapath" "none") }}
{{- end }}
{{- if and (get $settings "disable-udn-arp-ndp-flood") (not (get $settings "enable-network-segmentation")) }}
{{- fail "the setting disable-udn-arp-ndp-flood needs enable-network-segmentation: set both, or steer=true" }}
{{- end }}
{{- $settings | toToml | trim }}
{{- end }}

{{- /* A node must match one of the required terms, so each term also selects the kind of node, and has one of DPF's terms. */}}
{{- define "neighsteer.affinity" }}
{{- /* A node has its kind's label from OVN-Kubernetes or from OpenShift, and no label of another kind. */}}
{{- $prefixes := list "k8s.ovn.org/" "network.operator.openshift.io/" }}
{{- $alternatives := list }}
{{- range $present := $prefixes }}
{{- $ofKind := list }}
{{- range $prefix := $prefixes }}
{{- range $mode := $.top.dpuCluster.enabled | ternary (list "dpu-host") (list "dpu" "dpu-host") }}
{{- if or (ne $mode $.kind.mode) (eq $prefix $present) }}
{{- $ofKind = append $ofKind (dict "key" (print $prefix $mode) "operator" (eq $.kind.mode $mode | ternary "Exists" "DoesNotExist")) }}
{{- end }}
{{- end }}
{{- end }}
{{- $alternatives = append $alternatives $ofKind | uniq }}
{{- end }}
{{- $affinity := .top.affinity | default dict | deepCopy }}
{{- $required := "requiredDuringSchedulingIgnoredDuringExecution" }}
{{- $terms := list }}
{{- range $own := dig "nodeAffinity" $required "nodeSelectorTerms" list $affinity | default (list dict) }}
{{- range $ofDpf := dig "nodeSelector" "nodeSelectorTerms" list $.top.serviceDaemonSet | default (list dict) }}
{{- range $ofKind := $alternatives }}
{{- $term := dict }}
{{- range $key, $first := dict "matchExpressions" $ofKind "matchFields" list }}
{{- with concat $first (get $own $key | default list) (get $ofDpf $key | default list) }}
{{- $_ := set $term $key . }}
{{- end }}
{{- end }}
{{- $terms = append $terms $term }}
{{- end }}
{{- end }}
{{- end }}
{{- mergeOverwrite $affinity (dict "nodeAffinity" (dict $required (dict "nodeSelectorTerms" $terms))) | toYaml }}
{{- end }}

{{- /* A quantity of Kubernetes as a plain number. */}}
{{- define "neighsteer.number" }}
{{- $units := dict "m" 1e-3 "k" 1e3 "M" 1e6 "G" 1e9 "T" 1e12 "Ki" 1024 "Mi" 1048576 "Gi" 1073741824 "Ti" 1099511627776 }}
{{- $unit := regexFind "[A-Za-z]*$" (toString .) }}
{{- mulf (toString . | trimSuffix $unit) (get $units $unit | default 1) }}
{{- end }}

{{- /* A kind's quantity overrides that of `resources`, which overrides the default. */}}
{{- define "neighsteer.resources" }}
{{- $defaults := dict "requests" (dict "cpu" "10m" "memory" "64Mi") "limits" (dict "memory" "512Mi") }}
{{- /* The defaults as charts/agent/values.yaml spells them. */}}
{{- $marked := list "requests.cpu=10.0m" "requests.memory=64.0Mi" "limits.memory=512.0Mi" }}
{{- $resources := .kind.resources | default dict | deepCopy }}
{{- range $section, $quantities := .top.resources }}
{{- $own := get $resources $section | default dict }}
{{- /* A section that is null removes its defaults. */}}
{{- range $name, $quantity := kindIs "invalid" $quantities | ternary (dict "cpu" nil "memory" nil) $quantities }}
{{- if or (eq (toString (get $own $name)) "") (has (printf "%s.%s=%v" $section $name (get $own $name)) $marked) }}
{{- $_ := set $own $name $quantity }}
{{- if kindIs "invalid" $quantity }}
{{- $_ := unset $own $name }}
{{- end }}
{{- end }}
{{- end }}
{{- $_ := set $resources $section $own }}
{{- end }}
{{- range $section, $quantities := $defaults }}
{{- $own := get $resources $section | default dict }}
{{- range $name, $quantity := $quantities }}
{{- if has (printf "%s.%s=%v" $section $name (get $own $name)) $marked }}
{{- $_ := set $own $name $quantity }}
{{- end }}
{{- end }}
{{- end }}
{{- /* Kubernetes refuses a request above the limit, so the default limit grows with the request of `resources`. */}}
{{- $given := .top.resources | default dict }}
{{- $request := ($given.requests | default dict).memory }}
{{- $limit := ($resources.limits | default dict).memory }}
{{- if and (eq (toString $limit) $defaults.limits.memory) (ne (toString ($given.limits | default dict).memory) $defaults.limits.memory) }}
{{- if gt (include "neighsteer.number" ($request | default 0) | float64) (include "neighsteer.number" $limit | float64) }}
{{- $_ := set $resources.limits "memory" $request }}
{{- end }}
{{- end }}
{{- /* Kubernetes refuses a request above the limit, so the default request shrinks to a smaller limit. */}}
{{- $request = ($resources.requests | default dict).memory }}
{{- if and $limit (eq (toString $request) $defaults.requests.memory) (ne (toString ($given.requests | default dict).memory) $defaults.requests.memory) }}
{{- if gt (include "neighsteer.number" $request | float64) (include "neighsteer.number" $limit | float64) }}
{{- $_ := set $resources.requests "memory" $limit }}
{{- end }}
{{- end }}
{{- toYaml $resources }}
{{- end }}

{{- define "neighsteer.defaultProbes" }}
startupProbe:
  # On a full disk, the agent waits for room before it listens.
  httpGet: { host: 127.0.0.1, port: {{ . }}, path: /healthz }
  periodSeconds: 5
  failureThreshold: 720
livenessProbe:
  # After 30 s of silence the watchdog logs the agent's state and aborts it. The probe leaves time for that.
  httpGet: { host: 127.0.0.1, port: {{ . }}, path: /healthz }
  periodSeconds: 5
  timeoutSeconds: 5
  failureThreshold: 8
  # An agent that hangs ignores SIGTERM.
  terminationGracePeriodSeconds: 1
readinessProbe:
  httpGet: { host: 127.0.0.1, port: {{ . }}, path: /readyz }
  periodSeconds: 10
  timeoutSeconds: 5
{{- end }}

{{- define "neighsteer.probes" }}
{{- $port := .top.global.neighsteer.localPort }}
{{- $probes := include "neighsteer.defaultProbes" $port | fromYaml }}
{{- if .surge }}
{{- /* Not minReadySeconds: the DaemonSet controller keeps one timer for all pods, and a rollout with maxSurge stalls if two are ready within that time. */}}
{{- $_ := set $probes.readinessProbe "initialDelaySeconds" 40 }}
{{- end }}
{{- range $name, $given := pick .top "livenessProbe" "readinessProbe" }}
{{- $path := (get $probes $name).httpGet.path }}
{{- $probe := mergeOverwrite (get $probes $name) ($given | default dict | deepCopy) }}
{{- /* The path of `helm create` is the agent's static page, which answers in every state. */}}
{{- if and $probe.httpGet (eq ($probe.httpGet.path | default "/") "/") }}
{{- $_ := set $probe.httpGet "path" $path }}
{{- end }}
{{- if or $probe.exec $probe.tcpSocket $probe.grpc }}
{{- /* A probe has one handler. */}}
{{- $_ := unset $probe "httpGet" }}
{{- end }}
{{- range $handler := pick $probe "httpGet" "tcpSocket" }}
{{- /* The pod declares no port: on the host's network, that would keep a second pod off the node. */}}
{{- if eq (toString $handler.port) "http" }}
{{- $_ := set $handler "port" $port }}
{{- end }}
{{- $_ := merge $handler (dict "host" "127.0.0.1") }}
{{- end }}
{{- end }}
{{- toYaml $probes }}
{{- end }}

{{- define "neighsteer.defaultSecurityContext" }}
# The sockets of the databases and of the switch belong to root, or see addedCapabilities.
runAsUser: 0
privileged: false
allowPrivilegeEscalation: false
readOnlyRootFilesystem: true
# The default AppArmor profiles of containerd and CRI-O forbid to write to /sys/fs/bpf.
appArmorProfile: { type: Unconfined }
seccompProfile: { type: {{ ._derived.seccomp }} }
seLinuxOptions: { type: spc_t }
capabilities:
  drop: ["ALL"]
  # To load and attach the eBPF programs, and to pass the verifier's rules for packet pointers.
  # NET_RAW is for the probe of `neighsteer why`.
  add: ["BPF", "NET_ADMIN", "NET_RAW", "PERFMON"]
{{- end }}

{{- define "neighsteer.securityContext" }}
{{- $given := .securityContext | default dict | deepCopy }}
{{- $context := include "neighsteer.defaultSecurityContext" . | fromYaml }}
{{- /* A field of the container hides the whole field of the pod, so the pod's are merged into the container's. */}}
{{- range $key, $value := .podSecurityContext }}
{{- if and $value (hasKey $context $key) }}
{{- $context = mergeOverwrite $context (dict $key (deepCopy $value)) }}
{{- end }}
{{- end }}
{{- $added := concat $context.capabilities.add (.global.neighsteer.addedCapabilities | default list) (dig "capabilities" "add" list $given | default list) }}
{{- if $given.privileged }}
{{- /* Kubernetes refuses a privileged container that may not escalate. */}}
{{- $context = omit $context "allowPrivilegeEscalation" }}
{{- end }}
{{- mergeOverwrite $context $given (dict "capabilities" (dict "add" (uniq $added))) | toYaml }}
{{- end }}
