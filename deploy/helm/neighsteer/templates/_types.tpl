{{- /* Gives each value the one type that the templates expect. values.schema.json has refused the unknown keys. */}}

{{- define "neighsteer.normalizeTypes" }}
{{- /* In `resources` and in the settings, a null removes a default. */}}
{{- range $key, $value := omit .Values "resources" "global" "neighsteer-node" "neighsteer-dpu" "neighsteer-dpu-host" }}
{{- include "neighsteer.dropNulls" (list $.Values $key) }}
{{- end }}
{{- include "neighsteer.readSwitches" . }}
{{- include "neighsteer.quoteLabels" . }}
{{- include "neighsteer.quoteArgsAndEnv" .Values }}
{{- end }}

{{- /* Helm removes only a null that replaces a default. Takes a list of a map and one of its keys. */}}
{{- define "neighsteer.dropNulls" }}
{{- $value := index (first .) (last .) }}
{{- if kindIs "invalid" $value }}
{{- $_ := unset (first .) (last .) }}
{{- else if kindIs "map" $value }}
{{- range keys $value }}
{{- include "neighsteer.dropNulls" (list $value .) }}
{{- end }}
{{- end }}
{{- end }}

{{- /* Turns the words that the agent accepts into booleans, and refuses others. A template would take any text for "on", even "false". */}}
{{- define "neighsteer.readSwitches" }}
{{- $paths := list "steer" "heal" "enabled" "rbac.create" "serviceAccount.create" "serviceAccount.automount" "priorityClass.create" "dpuCluster.enabled" "global.neighsteer.remove" "networkPolicy.enabled" "tags.neighsteer" }}
{{- $paths = concat $paths (list "securityContext.privileged" "securityContext.allowPrivilegeEscalation" "securityContext.runAsNonRoot" "securityContext.readOnlyRootFilesystem" "podSecurityContext.runAsNonRoot") }}
{{- $paths = concat $paths (list "monitoring.enableMetrics" "monitoring.enableServiceMonitor" "monitoring.enablePrometheusRule" "monitoring.enableDashboard") }}
{{- range $alias, $_ := .Subcharts }}
{{- $paths = append $paths (print "tags." $alias) }}
{{- end }}
{{- /* The templates act on these settings. Only the agent reads its other switches. */}}
{{- range $owner := keys .Subcharts | sortAlpha | concat (list "global.neighsteer") }}
{{- range list "heal" "enable-network-segmentation" "disable-udn-arp-ndp-flood" }}
{{- $paths = append $paths (print $owner ".settings." .) }}
{{- end }}
{{- end }}
{{- range $path := $paths }}
{{- $key := splitList "." $path | last }}
{{- $parent := $.Values }}
{{- range splitList "." $path | initial }}
{{- $parent = index $parent . | default dict }}
{{- end }}
{{- $given := index $parent $key }}
{{- /* An empty value is not set. Helm would take an empty tag for "on", so a tag gets its default here. */}}
{{- $isEmpty := has (toJson $given | nospace) (list `""` "[]" "{}") }}
{{- if and $isEmpty (hasPrefix "tags." $path) }}
{{- $given = has $key (list "neighsteer" "neighsteer-node") | toString }}
{{- $isEmpty = false }}
{{- end }}
{{- if $isEmpty }}
{{- $_ := unset $parent $key }}
{{- else if not (has (kindOf $given) (list "bool" "invalid")) }}
{{- $word := toString $given | trim | lower }}
{{- $isOn := has $word (list "true" "t" "yes" "y" "on" "1") }}
{{- if not (or $isOn (has $word (list "false" "f" "no" "n" "off" "0"))) }}
{{- fail (printf "%s=%s is neither true nor false" $path (toJson $given)) }}
{{- end }}
{{- $_ := set $parent $key $isOn }}
{{- /* Helm takes a tag or a parent's condition that is no boolean for "on". */}}
{{- if and (not $isOn) $.Chart.IsRoot (hasPrefix "tags." $path) }}
{{- $_ := unset $.Subcharts $key }}
{{- else if and (not $isOn) (not $.Chart.IsRoot) (eq $path "enabled") }}
{{- $_ := set $.Values._derived "isDisabled" true }}
{{- end }}
{{- end }}
{{- end }}
{{- end }}

{{- /* `--set nodeSelector.canary=true` gives a boolean, which Kubernetes refuses. */}}
{{- define "neighsteer.quoteLabels" }}
{{- range $path, $labels := pick .Values "nodeSelector" "podLabels" "podAnnotations" "commonLabels" "commonAnnotations" }}
{{- range $key, $value := $labels }}
{{- if not (kindIs "string" $value) }}
{{- $_ := set $labels $key (toJson $value) }}
{{- include "neighsteer.warn" (list $ (printf "%q is no string, and is read as %q: put it in quotes, or use --set-string" (print $path "." $key) (toJson $value))) }}
{{- end }}
{{- end }}
{{- end }}
{{- end }}

{{- define "neighsteer.quoteArgsAndEnv" }}
{{- $unquoted := list "bool" "int64" "float64" }}
{{- $args := list }}
{{- range $arg := .extraArgs }}
{{- $args = append $args (has (kindOf $arg) $unquoted | ternary (toJson $arg) $arg) }}
{{- end }}
{{- $_ := set . "extraArgs" $args }}
{{- range $variable := .extraEnv }}
{{- if has (kindOf $variable.value) $unquoted }}
{{- $_ := set $variable "value" (toJson $variable.value) }}
{{- end }}
{{- end }}
{{- end }}
