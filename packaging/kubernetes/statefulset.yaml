# Three members of synod-etcd, at http://etcd:2379 for the pods of their namespace that have the label etcd-client: "true".
# docs/etcd/kubernetes.md says how to replace a member, and how to grow.

# It gives each pod its name. Members must find each other before they are ready.
apiVersion: v1
kind: Service
metadata:
  name: etcd-peers
spec:
  clusterIP: None
  publishNotReadyAddresses: true
  selector: {app.kubernetes.io/name: synod-etcd}
  ports:
    - {name: peer, port: 2380, protocol: TCP}
    - {name: peer-udp, port: 2380, protocol: UDP}
---
apiVersion: v1
kind: Service
metadata:
  name: etcd
spec:
  selector: {app.kubernetes.io/name: synod-etcd}
  ports:
    - {name: client, port: 2379}
---
apiVersion: apps/v1
kind: StatefulSet
metadata:
  name: etcd
spec:
  serviceName: etcd-peers
  replicas: 3
  # No member is ready before all three have started once.
  podManagementPolicy: Parallel
  selector:
    matchLabels: {app.kubernetes.io/name: synod-etcd}
  template:
    metadata:
      labels: {app.kubernetes.io/name: synod-etcd}
    spec:
      automountServiceAccountToken: false
      enableServiceLinks: false
      securityContext:
        runAsNonRoot: true
        runAsUser: 65532
        runAsGroup: 65532
        fsGroup: 65532
        fsGroupChangePolicy: OnRootMismatch
        seccompProfile: {type: RuntimeDefault}
      affinity:
        podAntiAffinity:
          preferredDuringSchedulingIgnoredDuringExecution:
            - weight: 100
              podAffinityTerm:
                topologyKey: kubernetes.io/hostname
                labelSelector:
                  matchLabels: {app.kubernetes.io/name: synod-etcd}
      containers:
        - name: etcd
          # Put the name of your registry before it.
          image: synod-etcd:0.1.4
          command:
            - /usr/local/bin/etcd
            - --name=$(POD)
            - --data-dir=/var/lib/etcd/data
            - --listen-client-urls=http://0.0.0.0:2379
            - --advertise-client-urls=http://$(POD).$(DOMAIN):2379
            - --listen-metrics-urls=http://0.0.0.0:2381
            - --listen-peer-urls=http://0.0.0.0:2380
            - --initial-advertise-peer-urls=http://$(POD).$(DOMAIN):2380
            # This never changes. A pod that `etcdctl member add` has announced asks these three, and joins.
            - --initial-cluster=etcd-0=http://etcd-0.$(DOMAIN):2380,etcd-1=http://etcd-1.$(DOMAIN):2380,etcd-2=http://etcd-2.$(DOMAIN):2380
            - --auto-compaction-retention=1h
          env:
            - name: POD
              valueFrom: {fieldRef: {fieldPath: metadata.name}}
            - name: NAMESPACE
              valueFrom: {fieldRef: {fieldPath: metadata.namespace}}
            - name: DOMAIN
              value: etcd-peers.$(NAMESPACE).svc
          ports:
            - {name: client, containerPort: 2379}
            - {name: peer, containerPort: 2380}
            - {name: peer-udp, containerPort: 2380, protocol: UDP}
            - {name: metrics, containerPort: 2381}
          # The import of a large snapshot comes before the first answer.
          startupProbe:
            httpGet: {path: /livez, port: metrics}
            periodSeconds: 2
            failureThreshold: 900
          livenessProbe:
            httpGet: {path: /livez, port: metrics}
            timeoutSeconds: 5
            failureThreshold: 6
          readinessProbe:
            httpGet: {path: /readyz, port: metrics}
            periodSeconds: 2
            timeoutSeconds: 5
          resources:
            requests: {cpu: 100m, memory: 512Mi}
          securityContext:
            allowPrivilegeEscalation: false
            readOnlyRootFilesystem: true
            capabilities: {drop: [ALL]}
          volumeMounts:
            - {name: data, mountPath: /var/lib/etcd}
  volumeClaimTemplates:
    - metadata:
        name: data
      spec:
        accessModes: [ReadWriteOnce]
        resources:
          requests: {storage: 10Gi}
---
apiVersion: policy/v1
kind: PodDisruptionBudget
metadata:
  name: etcd
spec:
  maxUnavailable: 1
  selector:
    matchLabels: {app.kubernetes.io/name: synod-etcd}
---
apiVersion: networking.k8s.io/v1
kind: NetworkPolicy
metadata:
  name: etcd
spec:
  podSelector:
    matchLabels: {app.kubernetes.io/name: synod-etcd}
  policyTypes: [Ingress]
  ingress:
    # Unlike etcd's, these members need UDP.
    - from:
        - podSelector:
            matchLabels: {app.kubernetes.io/name: synod-etcd}
      ports:
        - {port: 2380, protocol: TCP}
        - {port: 2380, protocol: UDP}
    - from:
        - podSelector:
            matchLabels: {etcd-client: "true"}
      ports:
        - {port: 2379, protocol: TCP}
    # It has only metrics and probes.
    - ports:
        - {port: 2381, protocol: TCP}
