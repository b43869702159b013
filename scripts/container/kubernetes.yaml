# Three replicated nodes of dht. docs/dht/kubernetes.md explains the preparations.

# This service gives each node a name. The nodes must find each other before any of them is ready.
apiVersion: v1
kind: Service
metadata:
  name: dht-nodes
spec:
  clusterIP: None
  publishNotReadyAddresses: true
  selector: { app: dht }
  ports:
    - { name: redis, port: 6379 }
    - { name: links, port: 16379 }
---
# Clients connect to this service. Every ready node serves all keys.
apiVersion: v1
kind: Service
metadata:
  name: dht
spec:
  selector: { app: dht }
  ports:
    - { name: redis, port: 6379 }
---
apiVersion: policy/v1
kind: PodDisruptionBudget
metadata:
  name: dht
spec:
  maxUnavailable: 1
  selector:
    matchLabels: { app: dht }
---
apiVersion: apps/v1
kind: StatefulSet
metadata:
  name: dht
spec:
  serviceName: dht-nodes
  replicas: 3
  # No node is ready without the others, so all must start together. Updates still replace one pod at a time.
  podManagementPolicy: Parallel
  selector:
    matchLabels: { app: dht }
  template:
    metadata:
      labels: { app: dht }
    spec:
      terminationGracePeriodSeconds: 20
      affinity:
        podAntiAffinity:
          requiredDuringSchedulingIgnoredDuringExecution:
            - topologyKey: kubernetes.io/hostname
              labelSelector:
                matchLabels: { app: dht }
      containers:
        - name: dht
          image: ringwise-dht
          args:
            - serve
            - --key-file=/secrets/cluster.key
            - --auth-file=/secrets/users
            - --advertise=$(POD_NAME).dht-nodes.$(NAMESPACE).svc
            - --join=dht-0.dht-nodes.$(NAMESPACE).svc:6379
            - --join=dht-1.dht-nodes.$(NAMESPACE).svc:6379
            - --join=dht-2.dht-nodes.$(NAMESPACE).svc:6379
            - --max-memory=1gb
          env:
            - name: POD_NAME
              valueFrom: { fieldRef: { fieldPath: metadata.name } }
            - name: NAMESPACE
              valueFrom: { fieldRef: { fieldPath: metadata.namespace } }
          ports:
            - { name: redis, containerPort: 6379 }
            - { name: links, containerPort: 16379 }
            - { name: metrics, containerPort: 9121 }
          readinessProbe:
            httpGet: { path: /readyz, port: metrics }
            periodSeconds: 2
          # Restarting a node does not bring back a majority, so this probe only checks that the process accepts connections.
          livenessProbe:
            tcpSocket: { port: redis }
            periodSeconds: 10
          resources:
            requests: { cpu: "1", memory: 2Gi }
            limits: { cpu: "2", memory: 2Gi }
          securityContext:
            # With this profile, dht uses epoll. For io_uring, install seccomp.json as a Localhost profile, and add IPC_LOCK.
            seccompProfile: { type: RuntimeDefault }
          volumeMounts:
            - { name: data, mountPath: /data }
            - { name: secrets, mountPath: /secrets, readOnly: true }
      volumes:
        - name: secrets
          secret: { secretName: dht, defaultMode: 0400 }
  volumeClaimTemplates:
    - metadata:
        name: data
      spec:
        accessModes: [ReadWriteOnce]
        resources:
          requests: { storage: 4Gi }
