{{- $shared := .Values.global.neighsteer }}
{{- /* Below another chart, `global.image` is that chart's program. */}}
{{- $isAlone := hasPrefix "neighsteer/" .Template.BasePath }}
{{- $image := dict "repository" "neighsteer" "tag" .Chart.AppVersion "pullPolicy" "IfNotPresent" }}
{{- range $given := list ($isAlone | ternary .Values.global.image nil) $shared.image }}
{{- range $key, $value := $given }}
{{- $_ := set $image $key ($value | default (get $image $key)) }}
{{- end }}
{{- end }}
{{- /* `helm upgrade --reuse-values` brings the values of a chart that had no hostPaths. */}}
{{- $paths := mergeOverwrite (dict "openvswitch" "/var/run/openvswitch" "bpf" "/sys/fs/bpf" "state" "/run/neighsteer") ($shared.hostPaths | default dict) }}
{{- $name := eq .Values.mode "full" | ternary "neighsteer" (printf "neighsteer-%s" .Values.mode) }}
{{- $ports := dict "http" (printf "127.0.0.1:%v" $shared.localPort) "metrics" (printf "%s:%v" $shared.metricsAddress $shared.metricsPort) }}
{{- with $shared.metricsFrom }}
{{- $_ := set $ports "metrics-from" . }}
{{- end }}
{{- $settings := mergeOverwrite (deepCopy $shared.settings) (deepCopy .Values.settings) $ports (dict "mode" .Values.mode) }}
{{- if eq .Values.mode "dpu-host" }}
{{- /* There is no Open vSwitch to steer, and no router that needs the nodes. */}}
{{- $settings = omit $settings "nodes" "node-bindings" "enable-network-segmentation" "disable-udn-arp-ndp-flood" }}
{{- end }}
{{- if $shared.remove }}
{{- /* After `cleanup`, an agent that adds nothing keeps the pod ready. */}}
{{- $settings = mergeOverwrite (omit $settings "nodes" "node-bindings" "disable-udn-arp-ndp-flood" "flows" "tag") (dict "datapath" "none") }}
{{- end }}
{{- if and (get $settings "disable-udn-arp-ndp-flood") (not (get $settings "enable-network-segmentation")) }}
{{- fail "the setting disable-udn-arp-ndp-flood needs enable-network-segmentation: set both, as values-steer.yaml does" }}
{{- end }}
# Flows and pins stay when the DaemonSet is deleted: see docs/rollout.md, "Upgrade and removal".
apiVersion: apps/v1
kind: DaemonSet
metadata:
  name: {{ $name }}
  namespace: {{ $shared.namespace | default .Release.Namespace }}
  labels:
    k8s-app: neighsteer
spec:
  selector:
    matchLabels:
      k8s-app: neighsteer
      mode: {{ .Values.mode }}
  updateStrategy:
    type: {{ .Values.updateStrategy }}
    {{- if eq .Values.updateStrategy "RollingUpdate" }}
    rollingUpdate:
      maxUnavailable: {{ .Values.maxUnavailable }}
    {{- end }}
  template:
    metadata:
      labels:
        k8s-app: neighsteer
        mode: {{ .Values.mode }}
      annotations:
        {{- with $shared.securityContextConstraints }}
        openshift.io/required-scc: {{ quote . }}
        {{- end }}
        # Each pod has its own settings: new ones come with a new pod, and `kubectl rollout undo` brings the old ones.
        neighsteer/settings: |
          {{- $settings | toToml | trim | nindent 10 }}
    spec:
      {{- with .Values.global.imagePullSecretName }}
      imagePullSecrets:
        - name: {{ . }}
      {{- end }}
      serviceAccountName: neighsteer
      automountServiceAccountToken: {{ ne .Values.mode "dpu-host" }}
      # The uplink is an interface of the node.
      hostNetwork: true
      dnsPolicy: Default
      priorityClassName: system-node-critical
      nodeSelector:
        kubernetes.io/os: linux
        {{- with .Values.nodeSelector }}
        {{- toYaml . | nindent 8 }}
        {{- end }}
      affinity:
        nodeAffinity:
          requiredDuringSchedulingIgnoredDuringExecution:
            nodeSelectorTerms:
              - matchExpressions:
                  - key: k8s.ovn.org/dpu
                    operator: {{ eq .Values.mode "dpu" | ternary "Exists" "DoesNotExist" }}
                  - key: k8s.ovn.org/dpu-host
                    operator: {{ eq .Values.mode "dpu-host" | ternary "Exists" "DoesNotExist" }}
      tolerations:
        - operator: Exists
      terminationGracePeriodSeconds: 10
      {{- range $command := ternary (list "cleanup" "agent") (list "agent") (default false $shared.remove) }}
      {{ eq $command "agent" | ternary "containers" "initContainers" }}:
        - name: {{ $command }}
          image: {{ $image.repository }}:{{ $image.tag }}
          imagePullPolicy: {{ $image.pullPolicy }}
          args: ["{{ $command }}", "--config", "/etc/neighsteer/config.toml"]
          env:
            - name: NEIGHSTEER_NODE_NAME
              valueFrom:
                fieldRef:
                  fieldPath: spec.nodeName
          {{- if eq $command "agent" }}
          # These probes fail only if the agent hangs, not because of an incident.
          startupProbe:
            # On a full disk, the agent waits for room before it listens.
            httpGet: { host: 127.0.0.1, port: {{ $shared.localPort }}, path: /healthz }
            periodSeconds: 5
            failureThreshold: 720
          livenessProbe:
            # After 30 s of silence the watchdog logs the agent's state and aborts it. The probe leaves time for that.
            httpGet: { host: 127.0.0.1, port: {{ $shared.localPort }}, path: /healthz }
            periodSeconds: 5
            timeoutSeconds: 5
            failureThreshold: 8
            # An agent that hangs ignores SIGTERM.
            terminationGracePeriodSeconds: 1
          readinessProbe:
            httpGet: { host: 127.0.0.1, port: {{ $shared.localPort }}, path: /readyz }
            periodSeconds: 10
            timeoutSeconds: 5
          {{- end }}
          securityContext:
            # The sockets of the databases and of the switch belong to root, or see addedCapabilities.
            runAsUser: 0
            privileged: false
            allowPrivilegeEscalation: false
            readOnlyRootFilesystem: true
            # The default profiles of containerd and CRI-O forbid to write to /sys/fs/bpf, or to load programs without
            # CAP_SYS_ADMIN.
            appArmorProfile: { type: Unconfined }
            seccompProfile: { type: Unconfined }
            seLinuxOptions: { type: spc_t }
            capabilities:
              drop: ["ALL"]
              # To load and attach the eBPF programs, and to pass the verifier's rules for packet pointers.
              # NET_RAW is for the probe of `neighsteer why`.
              add: {{ concat (list "BPF" "NET_ADMIN" "NET_RAW" "PERFMON") $shared.addedCapabilities | toJson }}
          resources:
            {{- toYaml $.Values.resources | nindent 12 }}
          terminationMessagePolicy: FallbackToLogsOnError
          volumeMounts:
            - { name: settings, mountPath: /etc/neighsteer, readOnly: true }
            {{- if ne $.Values.mode "dpu-host" }}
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
      {{- end }}
      volumes:
        - name: settings
          downwardAPI:
            items:
              - path: config.toml
                fieldRef: { fieldPath: "metadata.annotations['neighsteer/settings']" }
        {{- if ne .Values.mode "dpu-host" }}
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
