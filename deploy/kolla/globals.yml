# For Kolla-Ansible: add this to /etc/kolla/globals.yml, so that lazy files reach the containers of Nova.
# Without it, all base files are whole. With podman, the volumes are in /var/lib/containers/storage/volumes.
quarry_instances_volume: /var/lib/docker/volumes/nova_compute/_data/instances:/var/lib/nova/instances:rslave
nova_compute_extra_volumes: ["{{ quarry_instances_volume }}"]
nova_libvirt_extra_volumes: ["{{ quarry_instances_volume }}"]
nova_ssh_extra_volumes: ["{{ quarry_instances_volume }}"]
