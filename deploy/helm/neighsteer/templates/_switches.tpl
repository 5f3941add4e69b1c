{{- /* Turns each switch into a boolean. A template would take any text for "on", even "false". */}}

{{- /* "true" or "false" for the words that the agent accepts, and nothing for another value. */}}
{{- define "neighsteer.boolean" }}
{{- $word := toString . | trim | lower }}
{{- if has $word (list "true" "t" "yes" "y" "on" "1") }}true{{ end }}
{{- if has $word (list "false" "f" "no" "n" "off" "0") }}false{{ end }}
{{- end }}

{{- /* Takes the root context as "root". Appends sentences to "found.warnings", and may set "found.isDisabled". */}}
{{- define "neighsteer.readSwitches" }}
{{- $root := .root }}
{{- /* Releases have rendered any value of these, so an unreadable one is off instead of an error. */}}
{{- $lenient := list "steer" "heal" "enabled" "rbac.create" "serviceAccount.create" "serviceAccount.automount" "priorityClass.create" "securityContext.privileged" "securityContext.allowPrivilegeEscalation" "securityContext.runAsNonRoot" "podSecurityContext.runAsNonRoot" }}
{{- /* Off is not the safe side of these, so an unreadable one keeps its default. */}}
{{- $defaulted := list "dpuCluster.enabled" "securityContext.readOnlyRootFilesystem" }}
{{- $lenient = concat $lenient $defaulted }}
{{- $strict := list "global.neighsteer.remove" "networkPolicy.enabled" "monitoring.enableServiceMonitor" "monitoring.enablePrometheusRule" "monitoring.enableDashboard" "tags.neighsteer" }}
{{- range $alias, $_ := $root.Subcharts }}
{{- $strict = append $strict (print "tags." $alias) }}
{{- end }}
{{- /* The templates act on these settings. Only the agent reads its other switches. */}}
{{- range $owner := keys $root.Subcharts | sortAlpha | concat (list "global.neighsteer") }}
{{- range list "heal" "enable-network-segmentation" "disable-udn-arp-ndp-flood" }}
{{- $strict = append $strict (print $owner ".settings." .) }}
{{- end }}
{{- end }}
{{- range $path := concat $lenient $strict }}
{{- $key := splitList "." $path | last }}
{{- $parent := $root.Values }}
{{- range splitList "." $path | initial }}
{{- $parent = kindIs "map" (index $parent .) | ternary (index $parent .) dict }}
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
{{- $word := include "neighsteer.boolean" $given }}
{{- $_ := set $parent $key (eq $word "true") }}
{{- if and (not $word) (has $path $defaulted) }}
{{- $_ := unset $parent $key }}
{{- $_ := set $.found "warnings" (append $.found.warnings (printf "%s=%s is neither true nor false, and is ignored" $path (toJson $given))) }}
{{- else if has $path $lenient }}
{{- $effect := empty $word | ternary "is neither true nor false, so it is off" (printf "is read as %s, unlike in charts up to 0.5.0: write %s, without quotes" $word $word) }}
{{- $_ := set $.found "warnings" (append $.found.warnings (printf "%s=%s %s" $path (toJson $given) $effect)) }}
{{- else if not $word }}
{{- fail (printf "%s=%s is neither true nor false" $path (toJson $given)) }}
{{- end }}
{{- /* Helm takes a tag or a parent's condition that is no boolean for "on". */}}
{{- if ne $word "true" }}
{{- if and $root.Chart.IsRoot (hasPrefix "tags." $path) }}
{{- $_ := unset $root.Subcharts $key }}
{{- else if and (not $root.Chart.IsRoot) (eq $path "enabled") }}
{{- $_ := set $.found "isDisabled" true }}
{{- end }}
{{- end }}
{{- end }}
{{- end }}
{{- end }}
