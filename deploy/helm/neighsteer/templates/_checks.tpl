{{- /* Values without an effect or with a harmful one, as a JSON array of sentences. The notes show them, and so do comments of the DaemonSets. */}}
{{- define "neighsteer.warnings" }}
{{- $warnings := .Values._derived.warnings }}
{{- $global := .Values.global }}
{{- /* A parent's `global` has its own keys. Tools also add some to that of a chart without a parent, so none is refused. */}}
{{- if .Chart.IsRoot }}
{{- range $key, $_ := omit $global "image" "imagePullSecretName" "neighsteer" }}
{{- $warnings = append $warnings (printf "%q is no value of this chart, and is ignored" (print "global." $key)) }}
{{- end }}
{{- range $key, $_ := omit ($global.image | default dict) "repository" "tag" "pullPolicy" }}
{{- $warnings = append $warnings (printf "%q is no value of this chart, and is ignored" (print "global.image." $key)) }}
{{- end }}
{{- end }}
{{- if and .Chart.IsRoot (not .Values.tags) }}
{{- $warnings = append $warnings "tags is empty, so DPUs and their hosts get agents too: remove the key to get the default" }}
{{- end }}
{{- $image := include "neighsteer.image" . | fromJson }}
{{- /* A template gets only the number, not what the file says. An integer of --set is exact, and no float. */}}
{{- range $path, $given := dict "image" .Values.image "global.image" (.Chart.IsRoot | ternary $global.image nil) }}
{{- $tag := ($given | default dict).tag }}
{{- if kindIs "float64" $tag }}
{{- $warnings = append $warnings (printf "%s.tag is read as the number %s, which may not be what you wrote: put it in quotes" $path (toJson $tag)) }}
{{- end }}
{{- end }}
{{- if regexMatch ":[^/]*$" $image.repository }}
{{- $warnings = append $warnings "the image's repository has a tag or a digest, so no pod can start: give that part as image.tag, in the form TAG or TAG@DIGEST" }}
{{- end }}
{{- range $key, $value := .Values.image }}
{{- range $path, $other := dict "global.image" ($.Chart.IsRoot | ternary $global.image nil) "global.neighsteer.image" $global.neighsteer.image }}
{{- $overridden := get ($other | default dict) $key }}
{{- if and $value $overridden (ne (toString $value) (toString $overridden)) }}
{{- $warnings = append $warnings (printf "image.%s overrides %s.%s" $key $path $key) }}
{{- end }}
{{- end }}
{{- end }}
{{- range $alias, $agent := .Subcharts }}
{{- if not (or (include "neighsteer.maxSurge" $agent.Values) (has (toString $agent.Values.maxSurge) (list "0" "0%"))) }}
{{- $warnings = append $warnings (printf "%s.maxUnavailable turns maxSurge off, so an upgrade ends the old agent first: set it to 0, or maxSurge to 0 to mean that" $alias) }}
{{- end }}
{{- end }}
{{- $context := merge (include "neighsteer.securityContext" .Values | fromYaml) (.Values.podSecurityContext | default dict) }}
{{- if or $context.runAsNonRoot $context.runAsUser }}
{{- $warnings = append $warnings "the agent must run as root to get its capabilities: remove runAsNonRoot and runAsUser" }}
{{- end }}
{{- $profiles := dict "appArmorProfile" "RuntimeDefault" "seLinuxOptions" "container_t" }}
{{- if eq .Values._derived.seccomp "Unconfined" }}
{{- $_ := set $profiles "seccompProfile" "RuntimeDefault" }}
{{- end }}
{{- range $key, $confined := $profiles }}
{{- if eq (toString (get $context $key | default dict).type) $confined }}
{{- $warnings = append $warnings (printf "%s.type=%s can keep the agent from loading or pinning its eBPF programs: remove it" $key $confined) }}
{{- end }}
{{- end }}
{{- range $key, $list := pick .Values "extraArgs" "extraEnv" }}
{{- if regexMatch `(?i)"(--|NEIGHSTEER_)(steer|disable.udn.arp.ndp.flood)["=]` (toJson $list) }}
{{- $warnings = append $warnings (printf "%s decides whether the agents steer, so steer=false cannot stop them: use the value steer instead" $key) }}
{{- end }}
{{- if regexMatch `(?i)"(--|NEIGHSTEER_)heal["=]` (toJson $list) }}
{{- $warnings = append $warnings (printf "%s decides whether the agents heal, so heal=false cannot stop them: use the value heal instead" $key) }}
{{- end }}
{{- end }}
{{- $probe := .Values.readinessProbe | default dict }}
{{- if and (hasKey $probe "initialDelaySeconds") (lt (int $probe.initialDelaySeconds) 40) }}
{{- $warnings = append $warnings "readinessProbe.initialDelaySeconds is below 40, so an upgrade may end the old agent before a new one fails" }}
{{- end }}
{{- range $name, $own := dict "livenessProbe" "/healthz" "readinessProbe" "/readyz" }}
{{- $path := ((get $.Values $name | default dict).httpGet | default dict).path | default "/" }}
{{- if not (has $path (list "/" $own)) }}
{{- $warnings = append $warnings (printf "%s.httpGet.path is %q, but only %s answers that probe: remove the path" $name $path $own) }}
{{- end }}
{{- end }}
{{- /* Helm copies `global` into each kind's values, so only a key that the chart's `global` lacks is known to be set there. */}}
{{- range $alias, $agent := .Subcharts }}
{{- $own := $agent.Values.global | default dict }}
{{- /* A default that null removes from the chart's `global` stays in the copy. */}}
{{- $shared := omit ($own.neighsteer | default dict) "addedCapabilities" "hostPaths" "image" "metricsFrom" "namespace" "remove" "securityContextConstraints" }}
{{- range $path, $maps := dict "global" (list (omit $own "imagePullSecretName") $global) "global.neighsteer" (list $shared $global.neighsteer) }}
{{- range $key, $_ := first $maps }}
{{- if not (hasKey (last $maps) $key) }}
{{- $warnings = append $warnings (printf "%q is no value of this chart, and is ignored" (printf "%s.%s.%s" $alias $path $key)) }}
{{- end }}
{{- end }}
{{- end }}
{{- end }}
{{- /* A subchart sees its own tags, not those of the parent that Helm goes by. */}}
{{- range $tag, $isOn := .Chart.IsRoot | ternary nil .Values.tags }}
{{- if ne $isOn (has $tag (list "neighsteer" "neighsteer-node")) }}
{{- $warnings = append $warnings (printf "%s.tags.%s is ignored: set tags.%s at the top of the parent's values" $.Chart.Name $tag $tag) }}
{{- end }}
{{- end }}
{{- if and (not .Subcharts) (or .Chart.IsRoot (ne (toString .Values.enabled) "false")) }}
{{- $warnings = append $warnings "all tags are off, so no node gets an agent: turn on tags.neighsteer-node, tags.neighsteer-dpu or tags.neighsteer-dpu-host" }}
{{- end }}
{{- range $alias, $agent := .Subcharts }}
{{- $resources := include "neighsteer.resources" (dict "top" $.Values "kind" $agent.Values) | fromYaml }}
{{- range $name, $limit := $resources.limits }}
{{- $request := get ($resources.requests | default dict) $name | default 0 }}
{{- if and $limit (gt (include "neighsteer.number" $request | float64) (include "neighsteer.number" $limit | float64)) }}
{{- $warnings = append $warnings (printf "%s requests %v of %s, above its limit of %v, which Kubernetes refuses: set both in resources" $alias $request $name $limit) }}
{{- end }}
{{- end }}
{{- end }}
{{- $hasToken := or .Values.dpuCluster.hostsSecret (dig "automount" true (.Values.serviceAccount | default dict)) (contains "/run/secrets/kubernetes.io/serviceaccount" (toJson (list .Values.volumeMounts .Values.extraVolumeMounts))) }}
{{- range $alias, $agent := .Subcharts }}
{{- $settings := include "neighsteer.settings" (dict "top" $.Values "kind" $agent.Values) }}
{{- if and (contains `nodes = "kubernetes"` $settings) (not (or $hasToken (contains "kubeconfig = " $settings))) }}
{{- $warnings = append $warnings (printf "serviceAccount.automount=false leaves %s no token to read the nodes: remove it, or give the setting kubeconfig" $alias) }}
{{- end }}
{{- end }}
{{- if eq (int $global.neighsteer.metricsPort) (int $global.neighsteer.localPort) }}
{{- $warnings = append $warnings "global.neighsteer.metricsPort equals localPort, but the agent listens on each: change one" }}
{{- end }}
{{- if and (hasPrefix "openshift-" .Values._derived.namespace) (or .Values.monitoring.enableServiceMonitor .Values.monitoring.enablePrometheusRule) }}
{{- $warnings = append $warnings "OpenShift does not support users' ServiceMonitors and rules in openshift-* namespaces: give the release a namespace of its own" }}
{{- end }}
{{- toJson $warnings }}
{{- end }}
