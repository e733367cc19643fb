# For Kolla-Ansible: add this to /etc/kolla/globals.yml, so that lazy files reach the containers of Nova.
# The first path must be where Nova's instances are now. With a wrong one, Nova would find none of its disks.
# "docker inspect nova_compute" or "podman inspect nova_compute" shows it as the source of /var/lib/nova.
quarry_instances_volume: /var/lib/docker/volumes/nova_compute/_data/instances:/var/lib/nova/instances:rslave
nova_compute_extra_volumes: ["{{ quarry_instances_volume }}"]
nova_libvirt_extra_volumes: ["{{ quarry_instances_volume }}"]
nova_ssh_extra_volumes: ["{{ quarry_instances_volume }}"]
