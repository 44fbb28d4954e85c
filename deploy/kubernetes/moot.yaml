# Three agents in an encrypted pool. See ../README.md.
apiVersion: v1
kind: Service
metadata:
  name: moot
spec:
  # The name `moot` resolves to all pods, also to those that are not ready, so that they can find each other.
  clusterIP: None
  publishNotReadyAddresses: true
  selector: {app: moot}
  ports:
    - {name: http, port: 4646}
---
apiVersion: apps/v1
kind: StatefulSet
metadata:
  name: moot
spec:
  serviceName: moot
  replicas: 3
  podManagementPolicy: Parallel
  selector:
    matchLabels: {app: moot}
  template:
    metadata:
      labels: {app: moot}
    spec:
      # A graceful leave takes up to 5 s.
      terminationGracePeriodSeconds: 15
      automountServiceAccountToken: false
      enableServiceLinks: false
      containers:
        - name: moot
          image: moot  # replace this with the image's name in your registry
          imagePullPolicy: IfNotPresent
          env:
            - name: MOOT_ENCRYPT
              valueFrom: {secretKeyRef: {name: moot-secrets, key: gossip}}
            - name: MOOT_TOKEN
              valueFrom: {secretKeyRef: {name: moot-secrets, key: token}}
            # Pods reuse addresses. The label keeps the pools of different namespaces apart.
            - name: MOOT_LABEL
              valueFrom: {fieldRef: {fieldPath: metadata.namespace}}
            - {name: MOOT_PROFILE, value: lan}
            - {name: MOOT_SERVER_RETRY_JOIN, value: moot}
            - {name: MOOT_HTTP_HOSTS, value: "moot,*.moot,*.svc,*.svc.cluster.local"}
          ports:
            - {name: http, containerPort: 4646}
            - {name: rpc, containerPort: 4647}
            - {name: gossip-tcp, containerPort: 4648}
            - {name: gossip-udp, containerPort: 4648, protocol: UDP}
          # An agent is ready while it sees a majority. A restart does not help in a minority, so liveness asks for less.
          readinessProbe:
            httpGet: {path: /v1/agent/health, port: http}
            timeoutSeconds: 10
          livenessProbe:
            httpGet: {path: /v1/regions, port: http}
            timeoutSeconds: 10
          resources:
            requests: {cpu: 50m, memory: 128Mi}
          securityContext:
            runAsNonRoot: true
            readOnlyRootFilesystem: true
            allowPrivilegeEscalation: false
            capabilities: {drop: [ALL]}
            seccompProfile: {type: RuntimeDefault}
          volumeMounts:
            - {name: data, mountPath: /data}
      volumes:
        - {name: data, emptyDir: {}}
