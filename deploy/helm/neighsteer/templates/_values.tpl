{{- /* Rewrites the given values into those that the templates use, and adds what follows from them as `.Values._derived`. */}}

{{- /* Each template calls this first. All templates share the values, so it works once. */}}
{{- define "neighsteer.prepare" }}
{{- if not (kindIs "map" .Values._derived) }}
{{- $_ := set .Values "_derived" (dict "warnings" list) }}
{{- /* Before 1.31, CRI-O's default seccomp profile forbids bpf() without CAP_SYS_ADMIN. OpenShift's nodes can be two versions behind. */}}
{{- $kubernetes := regexFind `[0-9]+\.[0-9]+` .Capabilities.KubeVersion.Version }}
{{- $_ := set .Values._derived "seccomp" (semverCompare ">=1.33" $kubernetes | ternary "RuntimeDefault" "Unconfined") }}
{{- include "neighsteer.normalizeTypes" . }}
{{- include "neighsteer.restoreDefaults" . }}
{{- include "neighsteer.dropConflicts" . }}
{{- include "neighsteer.chooseNames" . }}
{{- include "neighsteer.fitDpuCluster" . }}
{{- include "neighsteer.choosePriorityClass" . }}
{{- if .Values._derived.isDisabled }}
{{- include "neighsteer.dropAllObjects" . }}
{{- end }}
{{- end }}
{{- end }}

{{- /* Takes a list of the root context and a sentence. */}}
{{- define "neighsteer.warn" }}
{{- $derived := (first .).Values._derived }}
{{- $_ := set $derived "warnings" (append $derived.warnings (last .)) }}
{{- end }}

{{- /* Helm removes a key that a values file leaves empty. `--reuse-values` brings no key that is newer than the installed chart. */}}
{{- define "neighsteer.restoreDefaults" }}
{{- range $key := list "global" "monitoring" "networkPolicy" "commonLabels" "commonAnnotations" "podLabels" "podAnnotations" "dpuCluster" "rbac" }}
{{- $_ := set $.Values $key (index $.Values $key | default dict) }}
{{- end }}
{{- $shared := .Values.global.neighsteer | default dict }}
{{- $_ := set .Values.global "neighsteer" $shared }}
{{- $settings := dict "nodes" "kubernetes" "node-bindings" "asked" }}
{{- range $key, $default := dict "settings" $settings "metricsAddress" "0.0.0.0" "metricsPort" 9478 "localPort" 9477 }}
{{- if has (index $shared $key) (list nil "") }}
{{- $_ := set $shared $key $default }}
{{- end }}
{{- end }}
{{- include "neighsteer.resetEmptySettings" (list $shared.settings $settings) }}
{{- range $agent := .Subcharts }}
{{- include "neighsteer.resetEmptySettings" (list $agent.Values.settings dict) }}
{{- range $key, $default := dict "updateStrategy" "RollingUpdate" "maxUnavailable" "5%" }}
{{- if has (index $agent.Values $key) (list nil "") }}
{{- $_ := set $agent.Values $key $default }}
{{- end }}
{{- end }}
{{- end }}
{{- /* A NetworkPolicy without `from` would allow all sources. */}}
{{- $monitoring := dict "namespaceSelector" (dict "matchLabels" (dict "kubernetes.io/metadata.name" "monitoring")) }}
{{- $_ := set .Values.networkPolicy "from" (.Values.networkPolicy.from | default (list $monitoring)) }}
{{- end }}

{{- /* An empty setting is not set, like an empty variable of the agent. Takes a list of the settings and their defaults. */}}
{{- define "neighsteer.resetEmptySettings" }}
{{- range $key, $value := first . }}
{{- if eq (toString $value | trim) "" }}
{{- $_ := merge (unset (first $) $key) (pick (last $) $key) }}
{{- end }}
{{- end }}
{{- end }}

{{- define "neighsteer.dropConflicts" }}
{{- $top := .Values }}
{{- $dpf := $top.serviceDaemonSet | default dict }}
{{- range $path, $labels := dict "podLabels" $top.podLabels "commonLabels" $top.commonLabels "serviceDaemonSet.labels" $dpf.labels }}
{{- range $key, $_ := pick ($labels | default dict) "k8s-app" "mode" }}
{{- include "neighsteer.warn" (list $ (printf "%s.%s is ignored: the DaemonSet selects its pods by that label" $path $key)) }}
{{- $_ := unset $labels $key }}
{{- end }}
{{- end }}
{{- range $path, $annotations := dict "podAnnotations" $top.podAnnotations "commonAnnotations" $top.commonAnnotations "serviceDaemonSet.annotations" $dpf.annotations }}
{{- range $key, $_ := pick ($annotations | default dict) "neighsteer/settings" }}
{{- include "neighsteer.warn" (list $ (printf "%s.%s is ignored: use global.neighsteer.settings" $path $key)) }}
{{- $_ := unset $annotations $key }}
{{- end }}
{{- end }}
{{- if and .Chart.IsRoot (eq (toString $top.enabled) "false") }}
{{- include "neighsteer.warn" (list $ "enabled=false works only as the condition of a parent chart, and is ignored: use steer=false, or uninstall the release") }}
{{- end }}
{{- range $gate, $isOn := pick $top.global.neighsteer.settings "enable-network-segmentation" "disable-udn-arp-ndp-flood" }}
{{- if and $top.steer (not $isOn) }}
{{- include "neighsteer.warn" (list $ (printf "steer=true contradicts global.neighsteer.settings.%s=false, and is ignored: set that setting to true to steer" $gate)) }}
{{- $_ := unset $top "steer" }}
{{- end }}
{{- end }}
{{- if and $top.heal (eq (toString $top.global.neighsteer.settings.heal) "false") }}
{{- include "neighsteer.warn" (list $ "heal=true contradicts global.neighsteer.settings.heal=false, and is ignored: set that setting to true to heal") }}
{{- $_ := unset $top "heal" }}
{{- end }}
{{- end }}

{{- /* The name that this release's objects have in a namespace of the cluster, or nothing. Takes a list of the root context and the namespace. */}}
{{- define "neighsteer.installedName" }}
{{- $name := "" }}
{{- range (lookup "apps/v1" "DaemonSet" (last .) "").items }}
{{- $selector := .spec.selector.matchLabels | default dict }}
{{- if and (eq (get $selector "k8s-app") "neighsteer") (eq (dig "annotations" "meta.helm.sh/release-name" "" .metadata) (first $).Release.Name) }}
{{- $name = trimSuffix (get (dict "dpu" "-dpu" "dpu-host" "-dpu-host") (get $selector "mode")) .metadata.name }}
{{- end }}
{{- end }}
{{- $name }}
{{- end }}

{{- /* An upgrade keeps the installed names and roles: a change would replace all agents at once, or take their rights away. */}}
{{- define "neighsteer.chooseNames" }}
{{- $top := .Values }}
{{- $name := $top.fullnameOverride | default $top.nameOverride | default "neighsteer" }}
{{- $nameKey := and $top.nameOverride (not $top.fullnameOverride) | empty | ternary "fullnameOverride" "nameOverride" }}
{{- $usual := $top.global.neighsteer.namespace | default .Release.Namespace }}
{{- $namespace := $top.global.neighsteer.namespace | default $top.namespaceOverride | default $usual }}
{{- $hasRoles := dig "create" true $top.rbac }}
{{- if .Release.IsUpgrade }}
{{- $installed := include "neighsteer.installedName" (list . $namespace) }}
{{- if and (not $installed) (ne $namespace $usual) }}
{{- include "neighsteer.warn" (list . (printf "namespaceOverride takes effect only at an installation: the objects stay in %s" $usual)) }}
{{- $namespace = $usual }}
{{- $installed = include "neighsteer.installedName" (list . $usual) }}
{{- end }}
{{- /* On OpenShift, the objects may be in this namespace, whatever that of the release. */}}
{{- if and (not $installed) (not $top.global.neighsteer.namespace) $top.global.neighsteer.securityContextConstraints }}
{{- $installed = include "neighsteer.installedName" (list . "openshift-ovn-kubernetes") }}
{{- $namespace = $installed | empty | ternary $namespace "openshift-ovn-kubernetes" }}
{{- end }}
{{- if ne $name ($installed | default "neighsteer") }}
{{- $name = $installed | default "neighsteer" }}
{{- include "neighsteer.warn" (list . (printf "%s takes effect only at an installation: the objects keep the name %s" $nameKey $name)) }}
{{- end }}
{{- if and (not $hasRoles) (eq (lookup "rbac.authorization.k8s.io/v1" "ClusterRoleBinding" "" $name | dig "metadata" "annotations" "meta.helm.sh/release-name" "") .Release.Name) }}
{{- $hasRoles = true }}
{{- include "neighsteer.warn" (list . (printf "rbac.create=false is ignored while the agents use the release's roles: bind your own, delete the ClusterRoleBinding %s, and upgrade again" $name)) }}
{{- end }}
{{- end }}
{{- range $key, $value := dict "name" $name "namespace" $namespace "hasRoles" $hasRoles }}
{{- $_ := set $top._derived $key $value }}
{{- end }}
{{- end }}

{{- /* NVIDIA's DPF gives each chart the value serviceDaemonSet. All nodes of its cluster are DPUs, without the label k8s.ovn.org/dpu. */}}
{{- define "neighsteer.fitDpuCluster" }}
{{- $cluster := .Values.dpuCluster }}
{{- $_ := set $cluster "enabled" (dig "enabled" (or (hasKey .Values "serviceDaemonSet") (not (empty $cluster.hostsSecret))) $cluster) }}
{{- $_ := set .Values "serviceDaemonSet" (merge (.Values.serviceDaemonSet | default dict) (dict "labels" dict "annotations" dict "updateStrategy" dict)) }}
{{- if and $cluster.enabled (hasKey .Subcharts "neighsteer-dpu") }}
{{- $_ := unset .Subcharts "neighsteer-node" }}
{{- end }}
{{- $strategy := .Values.serviceDaemonSet.updateStrategy }}
{{- range $agent := .Subcharts }}
{{- $kind := $agent.Values }}
{{- if and $cluster.enabled (eq $kind.mode "full") }}
{{- $_ := set $kind "mode" "dpu" }}
{{- end }}
{{- $_ := set $kind "updateStrategy" ($strategy.type | default $kind.updateStrategy) }}
{{- with $strategy.rollingUpdate }}
{{- $_ := set $kind "maxSurge" (.maxSurge | default 0) }}
{{- $_ := set $kind "maxUnavailable" (.maxUnavailable | default 0) }}
{{- end }}
{{- $settings := merge dict ($kind.settings | default dict) $.Values.global.neighsteer.settings }}
{{- if and $cluster.enabled (eq $kind.mode "dpu") (eq (toString $settings.nodes) "kubernetes") (not (or $cluster.hostsSecret $settings.kubeconfig)) }}
{{- $_ := set $.Values._derived "lacksHosts" true }}
{{- include "neighsteer.warn" (list $ "the DPUs' agents read no Nodes, since the hosts are in another cluster: set dpuCluster.hostsSecret, or dpuCluster.enabled=false if these nodes are no DPUs") }}
{{- end }}
{{- end }}
{{- end }}

{{- define "neighsteer.choosePriorityClass" }}
{{- $top := .Values }}
{{- $_ := set $top._derived "hasPriorityClass" (and (not $top.priorityClassName) (dig "create" true ($top.priorityClass | default dict))) }}
{{- range $alias, $agent := .Subcharts }}
{{- if and (include "neighsteer.maxSurge" $agent.Values) (not $top._derived.hasPriorityClass) (hasPrefix "system-" ($top.priorityClassName | default "system-node-critical")) }}
{{- include "neighsteer.warn" (list $ (printf "with a system priority class, an upgrade evicts a pod from a full node: remove priorityClassName and priorityClass.create, or set %s.maxSurge=0" $alias)) }}
{{- end }}
{{- end }}
{{- end }}

{{- /* Does what Helm does itself if a parent's condition is the boolean false. */}}
{{- define "neighsteer.dropAllObjects" }}
{{- range $alias := keys .Subcharts }}
{{- $_ := unset $.Subcharts $alias }}
{{- end }}
{{- $_ := set .Values._derived "hasRoles" false }}
{{- $_ := set .Values._derived "hasPriorityClass" false }}
{{- $_ := set .Values "serviceAccount" (dict "create" false) }}
{{- $_ := set .Values "monitoring" dict }}
{{- $_ := set .Values "networkPolicy" dict }}
{{- end }}

{{- /* An object's metadata. "suffix" follows the release's name, unless "name" is given. "namespace" is "" for an object of the whole cluster. */}}
{{- define "neighsteer.metadata" -}}
metadata:
  name: {{ .name | default (print .top._derived.name (.suffix | default "")) | toYaml }}
  {{- with dig "namespace" .top._derived.namespace . }}
  namespace: {{ toYaml . }}
  {{- end }}
  {{- range $key, $common := dict "labels" .top.commonLabels "annotations" .top.commonAnnotations }}
  {{- with merge dict (get $ $key | default dict) $common }}
  {{- dict $key . | toYaml | nindent 2 }}
  {{- end }}
  {{- end }}
{{- end }}
