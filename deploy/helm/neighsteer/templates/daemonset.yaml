{{- /* `helm upgrade --reuse-values` brings the values of an earlier chart: any newer key may be missing. */}}
{{- include "neighsteer.prepare" . }}
{{- $top := .Values }}
{{- $shared := .Values.global.neighsteer }}
{{- $image := include "neighsteer.image" . | fromJson }}
{{- $paths := mergeOverwrite (dict "openvswitch" "/var/run/openvswitch" "bpf" "/sys/fs/bpf" "state" "/run/neighsteer") ($shared.hostPaths | default dict) }}
{{- $account := $top.serviceAccount | default dict }}
{{- $dpf := $top.serviceDaemonSet }}
{{- /* Helm leaves out the subcharts whose tags are off. They have values only. */}}
{{- range $alias := list "neighsteer-dpu-host" "neighsteer-dpu" "neighsteer-node" }}
{{- with get $.Subcharts $alias }}
{{- $kind := .Values }}
{{- $both := dict "top" $top "kind" $kind }}
{{- $suffix := print "-" $kind.mode | trimSuffix "-full" }}
{{- $hasRemoteHost := and $top.dpuCluster.enabled (eq $kind.mode "dpu") }}
{{- $hostsSecret := and $hasRemoteHost $top.dpuCluster.hostsSecret }}
{{- /* `cleanup` needs the old agent gone. */}}
{{- $surge := $shared.remove | empty | ternary (include "neighsteer.maxSurge" $kind) "" }}
---
{{- range include "neighsteer.warnings" $ | fromJsonArray }}
# WARNING: {{ . }}
{{- end }}
# eBPF programs, meters and static bindings stay when the DaemonSet is deleted: see docs/rollout.md, "Remove".
apiVersion: apps/v1
kind: DaemonSet
{{ include "neighsteer.metadata" (dict "top" $.Values "suffix" $suffix "labels" (merge (dict "k8s-app" "neighsteer") $dpf.labels) "annotations" $dpf.annotations) }}
spec:
  {{- if hasKey $top "revisionHistoryLimit" }}
  revisionHistoryLimit: {{ int $top.revisionHistoryLimit }}
  {{- end }}
  selector:
    matchLabels:
      k8s-app: neighsteer
      mode: {{ $kind.mode }}
  updateStrategy:
    type: {{ $kind.updateStrategy }}
    {{- if eq $kind.updateStrategy "RollingUpdate" }}
    rollingUpdate:
      {{- if $surge }}
      # The new pod starts beside the old one. Its agent checks that it could work, and takes over.
      maxSurge: {{ $surge }}
      maxUnavailable: 0
      {{- else }}
      {{- /* Kubernetes refuses 0 without maxSurge. */}}
      maxUnavailable: {{ has (toString $kind.maxUnavailable) (list "0" "0%") | ternary "5%" $kind.maxUnavailable }}
      {{- end }}
    {{- end }}
  template:
    metadata:
      labels:
        k8s-app: neighsteer
        mode: {{ $kind.mode }}
        {{- with merge dict $dpf.labels $top.podLabels $top.commonLabels }}
        {{- toYaml . | nindent 8 }}
        {{- end }}
      annotations:
        {{- with merge dict $dpf.annotations $top.podAnnotations $top.commonAnnotations }}
        {{- toYaml . | nindent 8 }}
        {{- end }}
        {{- with $shared.securityContextConstraints }}
        openshift.io/required-scc: {{ quote . }}
        {{- end }}
        # Each pod has its own settings: new ones come with a new pod, and `kubectl rollout undo` brings the old ones.
        neighsteer/settings: |
          {{- include "neighsteer.settings" $both | nindent 10 }}
    spec:
      {{- $secrets := $top.imagePullSecrets | default list }}
      {{- with $top.global.imagePullSecretName | default ($kind.global | default dict).imagePullSecretName }}
      {{- $secrets = append $secrets (dict "name" .) | uniq }}
      {{- end }}
      {{- with $secrets }}
      imagePullSecrets:
        {{- toYaml . | nindent 8 }}
      {{- end }}
      serviceAccountName: {{ include "neighsteer.serviceAccountName" $ }}
      automountServiceAccountToken: {{ and (ne $kind.mode "dpu-host") (not $hostsSecret) (dig "automount" true $account) }}
      {{- with $top.podSecurityContext }}
      securityContext:
        {{- toYaml . | nindent 8 }}
      {{- end }}
      # The uplink is an interface of the node.
      hostNetwork: true
      dnsPolicy: Default
      {{- /* Without maxSurge, the new pod needs only the old pod's room, and must get it back from a pod that took it meanwhile. */}}
      priorityClassName: {{ $top.priorityClassName | default (and $surge $top._derived.hasPriorityClass $top._derived.name) | default "system-node-critical" | toYaml }}
      nodeSelector:
        {{- mergeOverwrite (dict "kubernetes.io/os" "linux") ($top.nodeSelector | default dict) ($kind.nodeSelector | default dict) | toYaml | nindent 8 }}
      affinity:
        {{- include "neighsteer.affinity" $both | nindent 8 }}
      tolerations:
        {{- kindIs "slice" $top.tolerations | ternary $top.tolerations (list (dict "operator" "Exists")) | toYaml | nindent 8 }}
      terminationGracePeriodSeconds: 10
      {{- range $command := ternary (list "cleanup" "agent") (list "agent") (default false $shared.remove) }}
      {{ eq $command "agent" | ternary "containers" "initContainers" }}:
        - name: {{ $command }}
          image: {{ toYaml $image.reference }}
          imagePullPolicy: {{ $image.pullPolicy }}
          args: ["{{ $command }}", "--config", "/etc/neighsteer/config.toml"{{ range $shared.remove | empty | ternary $top.extraArgs list }}, {{ toJson . }}{{ end }}]
          env:
            {{- if $hostsSecret }}
            {{- range list "KUBERNETES_SERVICE_HOST" "KUBERNETES_SERVICE_PORT" }}
            - name: {{ . }}
              valueFrom:
                secretKeyRef: { name: {{ quote $hostsSecret }}, key: {{ . }} }
            {{- end }}
            {{- end }}
            {{- /* The DPU's name means nothing in the hosts' cluster. The agent finds that of its host in Open vSwitch. */}}
            {{- if not $hasRemoteHost }}
            - name: NEIGHSTEER_NODE_NAME
              valueFrom:
                fieldRef:
                  fieldPath: spec.nodeName
            {{- end }}
            {{- if $surge }}
            - { name: NEIGHSTEER_WAIT_FOR_LOCK, value: "true" }
            {{- end }}
            {{- /* A variable overrides the settings, so it must give way to the user's value. */}}
            {{- $interval := "NEIGHSTEER_NEXT_HOP_PROBE_INTERVAL" }}
            {{- $hasInterval := hasKey (merge dict ($kind.settings | default dict) $shared.settings) "next-hop-probe-interval" }}
            {{- if and (eq $kind.mode "dpu") (not $hasInterval) (not (contains $interval (toJson $top.extraEnv))) }}
            # With offload, only probes find a next hop's new MAC.
            - { name: {{ $interval }}, value: "2s" }
            {{- end }}
            {{- with $top.extraEnv }}
            {{- toYaml . | nindent 12 }}
            {{- end }}
          {{- if eq $command "agent" }}
          # These probes fail only if the agent hangs, not because of an incident.
          {{- if $surge }}
          # The old pod stays for the readiness probe's delay. If the new agent ends meanwhile, the rollout stops.
          {{- end }}
          {{- include "neighsteer.probes" (dict "top" $top "surge" $surge) | nindent 10 }}
          {{- end }}
          securityContext:
            {{- include "neighsteer.securityContext" $top | nindent 12 }}
          resources:
            {{- include "neighsteer.resources" $both | nindent 12 }}
          terminationMessagePolicy: FallbackToLogsOnError
          volumeMounts:
            - { name: settings, mountPath: /etc/neighsteer, readOnly: true }
            {{- if ne $kind.mode "dpu-host" }}
            - { name: openvswitch, mountPath: /var/run/openvswitch }
            {{- if $paths.ovn }}
            - { name: ovn, mountPath: /var/run/ovn }
            {{- else }}
            # OVN-Kubernetes keeps the databases' sockets of a node's zone in the same folder.
            - { name: openvswitch, mountPath: /var/run/ovn }
            {{- end }}
            {{- end }}
            # The pod also sees a bpf file system that the node mounts later.
            - { name: bpf, mountPath: /sys/fs/bpf, mountPropagation: HostToContainer }
            - { name: state, mountPath: /run/neighsteer }
            {{- if $hostsSecret }}
            - { name: hosts-cluster, mountPath: /var/run/secrets/kubernetes.io/serviceaccount, readOnly: true }
            {{- end }}
            {{- with concat ($top.volumeMounts | default list) ($top.extraVolumeMounts | default list) }}
            {{- toYaml . | nindent 12 }}
            {{- end }}
      {{- end }}
      volumes:
        - name: settings
          downwardAPI:
            items:
              - path: config.toml
                fieldRef: { fieldPath: "metadata.annotations['neighsteer/settings']" }
        {{- if ne $kind.mode "dpu-host" }}
        - name: openvswitch
          hostPath: { path: {{ $paths.openvswitch }}, type: Directory }
        {{- with $paths.ovn }}
        - name: ovn
          hostPath: { path: {{ . }}, type: Directory }
        {{- end }}
        {{- end }}
        - name: bpf
          hostPath: { path: {{ $paths.bpf }}, type: Directory }
        # Outlives the pod: the record of what the agent changed on the bridges, and what was there before.
        - name: state
          hostPath: { path: {{ $paths.state }}, type: DirectoryOrCreate }
        {{- with $hostsSecret }}
        - name: hosts-cluster
          projected:
            sources:
              - secret:
                  name: {{ quote . }}
                  items: [{ key: TOKEN_FILE, path: token }, { key: KUBERNETES_CA_DATA, path: ca.crt }]
              - downwardAPI:
                  items: [{ path: namespace, fieldRef: { fieldPath: metadata.namespace } }]
        {{- end }}
        {{- with concat ($top.volumes | default list) ($top.extraVolumes | default list) }}
        {{- toYaml . | nindent 8 }}
        {{- end }}
{{- end }}
{{- end }}
