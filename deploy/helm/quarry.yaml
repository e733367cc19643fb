# Runs Quarry alongside nova-compute on openstack-helm or Atmosphere. See docs/containers.md for instructions.
# Each new host must be approved with "quarry hosts approve" on a seeder.
# quarry-fuse is omitted because a replacement pod could not take over the mount, so guests would see I/O errors.
apiVersion: apps/v1
kind: DaemonSet
metadata:
  name: quarry
  namespace: openstack
spec:
  # Halts a rolling upgrade at the first host where the node daemon fails.
  minReadySeconds: 30
  selector:
    matchLabels: { application: quarry }
  template:
    metadata:
      labels: { application: quarry }
    spec:
      nodeSelector: { openstack-compute-node: enabled }
      # Nova connects to the gateway over loopback, and the disk writer inspects the nova-compute process.
      hostNetwork: true
      hostPID: true
      dnsPolicy: ClusterFirstWithHostNet
      automountServiceAccountToken: false
      # Allow time for downloads and uploads through the gateway to finish.
      terminationGracePeriodSeconds: 86400
      # The node daemon's group. It is applied, with the setgid bit, to the directory that holds the disk writer's socket.
      securityContext: { fsGroup: 44747 }
      initContainers:
        - name: join
          image: &image localhost/quarry
          command:
            - sh
            - -ec
            - |
              install -d -o quarry -g quarry -m 0700 /var/lib/quarry
              quarry join --no-start --token-file /run/token/token --fast-unshelve \
                --glance http://glance-api.openstack.svc.cluster.local:9292 \
                --unshelve-nova http://nova-api.openstack.svc.cluster.local:8774/v2.1
              quarry base-directory
          volumeMounts:
            - { name: settings, mountPath: /etc/quarry }
            - &data { name: data, mountPath: /var/lib/quarry }
            - &instances { name: instances, mountPath: /var/lib/nova/instances }
            - { name: token, mountPath: /run/token, readOnly: true }
      containers:
        - name: node
          image: *image
          args: [node, --standby, --hide-disks, --unshelve-writer, /run/writer/writer.sock]
          startupProbe:
            { exec: &ask { command: [quarry, status, --metrics] }, timeoutSeconds: 20, failureThreshold: 60 }
          # A hung node keeps the standby from taking over the port, so kill it without waiting for its transfers.
          livenessProbe: { exec: *ask, periodSeconds: 20, timeoutSeconds: 20, terminationGracePeriodSeconds: 1 }
          securityContext:
            runAsUser: 44747
            runAsGroup: 44747
            allowPrivilegeEscalation: false
            capabilities: { drop: [ALL] }
          resources:
            requests: { memory: 300Mi }
            limits: { memory: 2Gi }
          volumeMounts:
            - &settings { name: settings, mountPath: /etc/quarry, readOnly: true }
            - *data
            - *instances
            - { name: socket, mountPath: /run/writer, readOnly: true }
            - { name: standby, mountPath: /run/quarry-standby, readOnly: true }
        - name: writer
          image: *image
          args: [writer, --listen, /run/writer/writer.sock]
          securityContext:
            # Must match the user and group that run nova-compute.
            runAsUser: 42424
            runAsGroup: 42424
            allowPrivilegeEscalation: false
            capabilities: { drop: [ALL] }
            appArmorProfile: { type: Unconfined }
          resources:
            requests: { memory: 100Mi }
            limits: { memory: 1Gi }
          volumeMounts:
            - *settings
            - *instances
            - { name: socket, mountPath: /run/writer }
      volumes:
        - { name: settings, hostPath: { path: /etc/quarry, type: DirectoryOrCreate } }
        - { name: data, hostPath: { path: /var/lib/quarry, type: DirectoryOrCreate } }
        - { name: instances, hostPath: { path: /var/lib/nova/instances, type: Directory } }
        - { name: socket, emptyDir: {} }
        - { name: standby, hostPath: { path: /run/quarry-standby, type: DirectoryOrCreate } }
        - { name: token, secret: { secretName: quarry-join } }
---
# The standby serves Nova while the node daemon's pod is down.
apiVersion: apps/v1
kind: DaemonSet
metadata:
  name: quarry-standby
  namespace: openstack
spec:
  # The node and standby pods on a host must not restart at the same time.
  updateStrategy: { type: OnDelete }
  selector:
    matchLabels: { application: quarry-standby }
  template:
    metadata:
      labels: { application: quarry-standby }
    spec:
      nodeSelector: { openstack-compute-node: enabled }
      hostNetwork: true
      dnsPolicy: ClusterFirstWithHostNet
      automountServiceAccountToken: false
      terminationGracePeriodSeconds: 86400
      initContainers:
        - name: directories
          image: &image localhost/quarry
          command: [install, -d, -o, quarry, -g, quarry, -m, "0700", /run/quarry-standby, /var/lib/quarry-standby]
          volumeMounts:
            - &socket { name: socket, mountPath: /run/quarry-standby }
            - &state { name: state, mountPath: /var/lib/quarry-standby }
      containers:
        - name: standby
          image: *image
          args: [standby, --hide-disks]
          securityContext:
            runAsUser: 44747
            runAsGroup: 44747
            allowPrivilegeEscalation: false
            capabilities: { drop: [ALL] }
          resources:
            requests: { memory: 50Mi }
            limits: { memory: 1Gi }
          volumeMounts:
            - *socket
            - *state
            - { name: settings, mountPath: /etc/quarry, readOnly: true }
            - { name: instances, mountPath: /var/lib/nova/instances, readOnly: true }
      volumes:
        - { name: socket, hostPath: { path: /run/quarry-standby, type: DirectoryOrCreate } }
        - { name: state, hostPath: { path: /var/lib/quarry-standby, type: DirectoryOrCreate } }
        - { name: settings, hostPath: { path: /etc/quarry, type: DirectoryOrCreate } }
        - { name: instances, hostPath: { path: /var/lib/nova/instances, type: Directory } }
---
apiVersion: v1
kind: ConfigMap
metadata:
  name: quarry-nova
  namespace: openstack
data:
  # The chart sets api_servers, and Atmosphere also sets enable_rbd_download. Either would make Nova bypass Quarry.
  quarry-gateway.conf: |
    [glance]
    endpoint_override = http://127.0.0.1:9292
    api_servers =
    enable_rbd_download = false
