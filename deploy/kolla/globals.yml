# For Kolla-Ansible: add this to /etc/kolla/globals.yml, so that lazy files are visible in Nova's containers.
# The first path must be Nova's current instances directory. If it is wrong, Nova will not find any of its disks.
# To find it, look up the source of the /var/lib/nova mount in "docker inspect nova_compute" or "podman inspect nova_compute".
quarry_instances_volume: /var/lib/docker/volumes/nova_compute/_data/instances:/var/lib/nova/instances:rslave
nova_compute_extra_volumes: ["{{ quarry_instances_volume }}"]
nova_libvirt_extra_volumes: ["{{ quarry_instances_volume }}"]
nova_ssh_extra_volumes: ["{{ quarry_instances_volume }}"]
