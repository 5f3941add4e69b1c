# eBPF programs, meters and static bindings stay when the DaemonSet is deleted: see docs/rollout.md, "Remove".
apiVersion: apps/v1
kind: DaemonSet
metadata:
  name: neighsteer
  namespace: ovn-kubernetes
  labels:
    k8s-app: neighsteer
spec:
  selector:
    matchLabels:
      k8s-app: neighsteer
      mode: full
  updateStrategy:
    type: RollingUpdate
    rollingUpdate:
      maxUnavailable: 5%
  template:
    metadata:
      labels:
        k8s-app: neighsteer
        mode: full
      annotations:
        # Each pod has its own settings: new ones come with a new pod, and `kubectl rollout undo` brings the old ones.
        neighsteer/settings: |
          datapath = "none"
          enable-network-segmentation = true
          http = "127.0.0.1:9477"
          mode = "full"
    spec:
      serviceAccountName: neighsteer
      automountServiceAccountToken: true
      # The uplink is an interface of the node.
      hostNetwork: true
      dnsPolicy: Default
      priorityClassName: system-node-critical
      nodeSelector:
        kubernetes.io/os: linux
      affinity:
        nodeAffinity:
          requiredDuringSchedulingIgnoredDuringExecution:
            nodeSelectorTerms:
            - matchExpressions:
              - key: k8s.ovn.org/dpu
                operator: DoesNotExist
              - key: k8s.ovn.org/dpu-host
                operator: DoesNotExist
              - key: network.operator.openshift.io/dpu
                operator: DoesNotExist
              - key: network.operator.openshift.io/dpu-host
                operator: DoesNotExist
      tolerations:
        - operator: Exists
      terminationGracePeriodSeconds: 10
      initContainers:
        - name: cleanup
          image: neighsteer:0.9.0
          imagePullPolicy: IfNotPresent
          args: ["cleanup", "--config", "/etc/neighsteer/config.toml"]
          env:
            - name: NEIGHSTEER_NODE_NAME
              valueFrom:
                fieldRef:
                  fieldPath: spec.nodeName
          securityContext:
            allowPrivilegeEscalation: false
            appArmorProfile:
              type: Unconfined
            capabilities:
              add:
              - BPF
              - NET_ADMIN
              - NET_RAW
              - PERFMON
              drop:
              - ALL
            privileged: false
            readOnlyRootFilesystem: true
            runAsUser: 0
            seLinuxOptions:
              type: spc_t
            seccompProfile:
              type: Unconfined
          resources:
            limits:
              memory: 512Mi
            requests:
              cpu: 10m
              memory: 64Mi
          terminationMessagePolicy: FallbackToLogsOnError
          volumeMounts:
            - { name: settings, mountPath: /etc/neighsteer, readOnly: true }
            - { name: openvswitch, mountPath: /var/run/openvswitch }
            # OVN-Kubernetes keeps the databases' sockets of a node's zone in the same folder.
            - { name: openvswitch, mountPath: /var/run/ovn }
            # The pod also sees a bpf file system that the node mounts later.
            - { name: bpf, mountPath: /sys/fs/bpf, mountPropagation: HostToContainer }
            - { name: state, mountPath: /run/neighsteer }
      containers:
        - name: agent
          image: neighsteer:0.9.0
          imagePullPolicy: IfNotPresent
          args: ["agent", "--config", "/etc/neighsteer/config.toml"]
          env:
            - name: NEIGHSTEER_NODE_NAME
              valueFrom:
                fieldRef:
                  fieldPath: spec.nodeName
          # These probes fail only if the agent hangs, not because of an incident.
          livenessProbe:
            failureThreshold: 8
            httpGet:
              host: 127.0.0.1
              path: /healthz
              port: 9477
            periodSeconds: 5
            terminationGracePeriodSeconds: 1
            timeoutSeconds: 5
          readinessProbe:
            httpGet:
              host: 127.0.0.1
              path: /readyz
              port: 9477
            periodSeconds: 10
            timeoutSeconds: 5
          startupProbe:
            failureThreshold: 720
            httpGet:
              host: 127.0.0.1
              path: /healthz
              port: 9477
            periodSeconds: 5
          securityContext:
            allowPrivilegeEscalation: false
            appArmorProfile:
              type: Unconfined
            capabilities:
              add:
              - BPF
              - NET_ADMIN
              - NET_RAW
              - PERFMON
              drop:
              - ALL
            privileged: false
            readOnlyRootFilesystem: true
            runAsUser: 0
            seLinuxOptions:
              type: spc_t
            seccompProfile:
              type: Unconfined
          resources:
            limits:
              memory: 512Mi
            requests:
              cpu: 10m
              memory: 64Mi
          terminationMessagePolicy: FallbackToLogsOnError
          volumeMounts:
            - { name: settings, mountPath: /etc/neighsteer, readOnly: true }
            - { name: openvswitch, mountPath: /var/run/openvswitch }
            # OVN-Kubernetes keeps the databases' sockets of a node's zone in the same folder.
            - { name: openvswitch, mountPath: /var/run/ovn }
            # The pod also sees a bpf file system that the node mounts later.
            - { name: bpf, mountPath: /sys/fs/bpf, mountPropagation: HostToContainer }
            - { name: state, mountPath: /run/neighsteer }
      volumes:
        - name: settings
          downwardAPI:
            items:
              - path: config.toml
                fieldRef: { fieldPath: "metadata.annotations['neighsteer/settings']" }
        - name: openvswitch
          hostPath: { path: /var/run/openvswitch, type: Directory }
        - name: bpf
          hostPath: { path: /sys/fs/bpf, type: Directory }
        # Outlives the pod: the record of what the agent changed on the bridges, and what was there before.
        - name: state
          hostPath: { path: /run/neighsteer, type: DirectoryOrCreate }
---
apiVersion: scheduling.k8s.io/v1
kind: PriorityClass
metadata:
  name: neighsteer
description: For neighsteer's agents. In an upgrade, a node has two of them, and the second must not evict a pod.
# The highest value outside the system's own classes.
value: 1000000000
preemptionPolicy: Never
---
apiVersion: v1
kind: ServiceAccount
metadata:
  name: neighsteer
  namespace: ovn-kubernetes
automountServiceAccountToken: false
---
# The agent reads the nodes' addresses and MACs, which every router of a node needs. It writes only events about its
# own node.
apiVersion: rbac.authorization.k8s.io/v1
kind: ClusterRole
metadata:
  name: neighsteer
rules:
  - apiGroups: [""]
    resources: ["nodes"]
    verbs: ["get", "list", "watch"]
  - apiGroups: ["k8s.ovn.org"]
    resources: ["uplinkstates"]
    verbs: ["get", "list", "watch"]
  # Before the agent announces an EgressIP, it reads which node the address is assigned to.
  - apiGroups: ["k8s.ovn.org"]
    resources: ["egressips"]
    verbs: ["list"]
---
apiVersion: rbac.authorization.k8s.io/v1
kind: ClusterRoleBinding
metadata:
  name: neighsteer
roleRef:
  apiGroup: rbac.authorization.k8s.io
  kind: ClusterRole
  name: neighsteer
subjects:
  - kind: ServiceAccount
    name: neighsteer
    namespace: ovn-kubernetes
---
# Events about nodes are in this namespace.
apiVersion: rbac.authorization.k8s.io/v1
kind: Role
metadata:
  name: neighsteer-events
  namespace: default
rules:
  - apiGroups: [""]
    resources: ["events"]
    verbs: ["create"]
---
apiVersion: rbac.authorization.k8s.io/v1
kind: RoleBinding
metadata:
  name: neighsteer-events
  namespace: default
roleRef:
  apiGroup: rbac.authorization.k8s.io
  kind: Role
  name: neighsteer-events
subjects:
  - kind: ServiceAccount
    name: neighsteer
    namespace: ovn-kubernetes
---
apiVersion: rbac.authorization.k8s.io/v1
kind: ClusterRole
metadata:
  name: neighsteer-viewer
rules:
  # `why` finds the pod's node.
  - apiGroups: [""]
    resources: ["pods"]
    verbs: ["get"]
  # `neighbors` names the owner of an address, and `status` the nodes without an agent.
  - apiGroups: [""]
    resources: ["nodes", "services"]
    verbs: ["list"]
  - apiGroups: ["k8s.ovn.org"]
    resources: ["egressips"]
    verbs: ["list"]
---
# For users of `kubectl neighsteer` who only look: see docs/reference/plugin.md, "Rights". The chart binds these roles to nobody.
apiVersion: rbac.authorization.k8s.io/v1
kind: Role
metadata:
  name: neighsteer-viewer
  namespace: ovn-kubernetes
rules:
  - apiGroups: [""]
    resources: ["pods"]
    verbs: ["list"]
  # `status --wait` waits for nodes that a rollout has not reached yet.
  - apiGroups: ["apps"]
    resources: ["daemonsets"]
    verbs: ["list"]
  # The agent's HTTP port only reads. A WebSocket begins with a GET, and newer API servers also require `create`.
  - apiGroups: [""]
    resources: ["pods/portforward"]
    verbs: ["get", "create"]
