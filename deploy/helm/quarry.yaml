# Quarry beside the nova-compute of openstack-helm or Atmosphere. docs/containers.md explains how to use this file.
# Each new host waits until you run "quarry hosts approve" on a seeder.
# This file has no quarry-fuse: a new pod could not take over the mount, and guests would get I/O errors.
apiVersion: apps/v1
kind: DaemonSet
metadata:
  name: quarry
  namespace: openstack
spec:
  # An upgrade stops at the first host whose node fails.
  minReadySeconds: 30
  selector:
    matchLabels: { application: quarry }
  template:
    metadata:
      labels: { application: quarry }
    spec:
      nodeSelector: { openstack-compute-node: enabled }
      # Nova reaches the gateway on loopback, and the writer examines the process of nova-compute.
      hostNetwork: true
      hostPID: true
      dnsPolicy: ClusterFirstWithHostNet
      automountServiceAccountToken: false
      # Downloads and uploads at the gateway may end first.
      terminationGracePeriodSeconds: 540
      # The group of the node. The directory of the writer's socket gets it, with the set-group-ID bit.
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
          # A frozen node keeps the port from the standby, so it is killed without a wait for its transfers.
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
            # The user and the group of nova-compute.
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
# The standby serves Nova while the pod of the node is down.
apiVersion: apps/v1
kind: DaemonSet
metadata:
  name: quarry-standby
  namespace: openstack
spec:
  # Both pods of a host must not restart at the same time.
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
      terminationGracePeriodSeconds: 540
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
  # The chart sets api_servers, and Atmosphere also enable_rbd_download. With either, Nova would not use Quarry.
  quarry-gateway.conf: |
    [glance]
    endpoint_override = http://127.0.0.1:9292
    api_servers =
    enable_rbd_download = false
