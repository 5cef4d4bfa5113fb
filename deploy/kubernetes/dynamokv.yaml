# Five nodes as a StatefulSet, and two gateways, for Kubernetes 1.30 or later. They need the secret
# `dynamokv`. Apply this file through kustomization.yaml, as docs/guides/containers.md says.
#
# The headless service names the pods, so a node keeps its address over restarts; its identity is in
# its volume. The names include the namespace, so that clients in other namespaces can use them.
apiVersion: v1
kind: Service
metadata:
  name: dynamokv
  labels: {app: dynamokv}
spec:
  clusterIP: None
  # Nodes must find each other before they are ready.
  publishNotReadyAddresses: true
  selector: {app: dynamokv, role: node}
  ports:
    - {name: grpc, port: 7070}
    - {name: admin, port: 9100}
---
apiVersion: apps/v1
kind: StatefulSet
metadata:
  name: dynamokv
  labels: {app: dynamokv}
spec:
  serviceName: dynamokv
  replicas: 5
  # After a stop of all nodes, none is ready until it reaches another.
  podManagementPolicy: Parallel
  selector:
    matchLabels: {app: dynamokv, role: node}
  template:
    metadata:
      labels: {app: dynamokv, role: node}
    spec:
      # For a clean stop. Killing the node after this time is safe too, like a crash.
      terminationGracePeriodSeconds: 60
      # The variables for the services of this file would begin with DYNAMOKV_, as settings do.
      enableServiceLinks: false
      securityContext:
        runAsNonRoot: true
        runAsUser: 65532
        runAsGroup: 65532
        fsGroup: 65532
        # Otherwise Kubernetes changes the owner of every file at each start.
        fsGroupChangePolicy: OnRootMismatch
        seccompProfile: {type: RuntimeDefault}
      affinity:
        podAntiAffinity:
          preferredDuringSchedulingIgnoredDuringExecution:
            - weight: 100
              podAffinityTerm:
                topologyKey: kubernetes.io/hostname
                labelSelector:
                  matchLabels: {app: dynamokv, role: node}
      # To keep the copies of a key in different zones, see docs/guides/containers.md#use-zones.
      topologySpreadConstraints:
        - maxSkew: 1
          topologyKey: topology.kubernetes.io/zone
          whenUnsatisfiable: ScheduleAnyway
          labelSelector:
            matchLabels: {app: dynamokv, role: node}
      containers:
        - name: node
          image: dynamokv
          args: [serve]
          env:
            - name: POD
              valueFrom: {fieldRef: {fieldPath: metadata.name}}
            - name: NAMESPACE
              valueFrom: {fieldRef: {fieldPath: metadata.namespace}}
            - {name: DYNAMOKV_NAME, value: $(POD)}
            - {name: DYNAMOKV_ADVERTISE, value: "$(POD).dynamokv.$(NAMESPACE).svc:7070"}
            # Optional only for a cluster that has certificates, or sets DYNAMOKV_INSECURE.
            - name: DYNAMOKV_SECRET
              valueFrom: {secretKeyRef: {name: dynamokv, key: secret, optional: true}}
            # The headless service lists all pods. Three of them create the cluster if none exists.
            - {name: DYNAMOKV_SEEDS, value: "dynamokv.$(NAMESPACE).svc:7070"}
            - {name: DYNAMOKV_EXPECT, value: "3"}
            # A pod with an empty volume replaces the member that it was, and fetches the data again.
            - {name: DYNAMOKV_REPLACE, value: former-self}
            # For commands in the container.
            - {name: DYNAMOKV_NODES, value: "127.0.0.1:7070"}
            # Other pods cannot reach the console. Use `kubectl port-forward dynamokv-0 7080`.
            - {name: DYNAMOKV_CONSOLE_LISTEN, value: "127.0.0.1:7080"}
          ports:
            - {name: grpc, containerPort: 7070}
            - {name: admin, containerPort: 9100}
          startupProbe:
            httpGet: {path: /livez, port: admin}
            periodSeconds: 2
            failureThreshold: 150
          livenessProbe:
            httpGet: {path: /livez, port: admin}
            periodSeconds: 10
            failureThreshold: 6
          # A rollout goes on once the pod that it has updated passes this, so it waits for the node's data.
          readinessProbe:
            httpGet: {path: /rolloutz, port: admin}
            periodSeconds: 2
          resources:
            requests: {cpu: 500m, memory: 512Mi}
            limits: {memory: 1Gi}
          securityContext:
            allowPrivilegeEscalation: false
            readOnlyRootFilesystem: true
            capabilities: {drop: [ALL]}
          volumeMounts:
            - {name: data, mountPath: /data}
            - {name: certs, mountPath: /certs, readOnly: true}
      volumes:
        # To use certificates in place of the secret, set DYNAMOKV_TLS_CERT=/certs/tls.crt.
        - {name: certs, secret: {secretName: dynamokv-node, optional: true}}
  volumeClaimTemplates:
    - metadata: {name: data}
      spec:
        accessModes: [ReadWriteOnce]
        resources: {requests: {storage: 20Gi}}
---
# With N = 3 and R = W = 2, one node may be down at a time.
apiVersion: policy/v1
kind: PodDisruptionBudget
metadata:
  name: dynamokv
spec:
  maxUnavailable: 1
  selector:
    matchLabels: {app: dynamokv, role: node}
---
apiVersion: apps/v1
kind: Deployment
metadata:
  name: dynamokv-gateway
  labels: {app: dynamokv}
spec:
  replicas: 2
  selector:
    matchLabels: {app: dynamokv, role: gateway}
  template:
    metadata:
      labels: {app: dynamokv, role: gateway}
    spec:
      enableServiceLinks: false
      securityContext:
        runAsNonRoot: true
        runAsUser: 65532
        seccompProfile: {type: RuntimeDefault}
      topologySpreadConstraints:
        - maxSkew: 1
          topologyKey: topology.kubernetes.io/zone
          whenUnsatisfiable: ScheduleAnyway
          labelSelector:
            matchLabels: {app: dynamokv, role: gateway}
      containers:
        - name: gateway
          image: dynamokv
          args: [gateway]
          env:
            - name: NAMESPACE
              valueFrom: {fieldRef: {fieldPath: metadata.namespace}}
            - {name: DYNAMOKV_GATEWAY_HTTP_LISTEN, value: "0.0.0.0:8080"}
            - {name: DYNAMOKV_GATEWAY_REDIS_LISTEN, value: "0.0.0.0:6379"}
            - {name: DYNAMOKV_GATEWAY_ADMIN_LISTEN, value: "0.0.0.0:9100"}
            - name: DYNAMOKV_GATEWAY_SECRET
              valueFrom: {secretKeyRef: {name: dynamokv, key: secret, optional: true}}
            # The names of its service, for its certificate.
            - name: DYNAMOKV_GATEWAY_ALLOWED_HOSTS
              value: "dynamokv-gateway,dynamokv-gateway.$(NAMESPACE),dynamokv-gateway.$(NAMESPACE).svc,dynamokv-gateway.$(NAMESPACE).svc.cluster.local"
            - name: DYNAMOKV_GATEWAY_SEEDS
              value: "dynamokv-0.dynamokv.$(NAMESPACE).svc:7070,dynamokv-1.dynamokv.$(NAMESPACE).svc:7070,dynamokv-2.dynamokv.$(NAMESPACE).svc:7070"
          ports:
            - {name: http, containerPort: 8080}
            - {name: redis, containerPort: 6379}
            - {name: admin, containerPort: 9100}
          # Requests still arrive for some seconds after the pod was told to stop, until all proxies know it.
          lifecycle:
            preStop: {sleep: {seconds: 10}}
          livenessProbe:
            httpGet: {path: /livez, port: admin}
            periodSeconds: 10
            failureThreshold: 6
          readinessProbe:
            httpGet: {path: /readyz, port: admin}
            periodSeconds: 2
          # A gateway derives its memory budget for requests from the limit.
          resources:
            requests: {cpu: 100m, memory: 256Mi}
            limits: {memory: 1Gi}
          securityContext:
            allowPrivilegeEscalation: false
            readOnlyRootFilesystem: true
            capabilities: {drop: [ALL]}
          volumeMounts:
            - {name: certs, mountPath: /certs, readOnly: true}
      volumes:
        # To use certificates in place of the secret, set DYNAMOKV_GATEWAY_TLS_CERT=/certs/tls.crt.
        - {name: certs, secret: {secretName: dynamokv-gateway, optional: true}}
---
apiVersion: v1
kind: Service
metadata:
  name: dynamokv-gateway
  labels: {app: dynamokv}
spec:
  selector: {app: dynamokv, role: gateway}
  ports:
    - {name: http, port: 80, targetPort: http}
    - {name: redis, port: 6379, targetPort: redis}
