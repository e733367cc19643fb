"""Creates the service catalog, the "service" user, and the unprivileged users alice and bob."""
import openstack

USERS = [('service', 'service', ['admin', 'service']), ('alice', 'alpha', ['member']), ('bob', 'beta', ['member'])]
SERVICES = {
    'image': 'https://controller:9292',
    'compute': 'https://controller:8774/v2.1',
    'placement': 'http://controller:8778',
    'network': 'http://controller:9696',
    'volumev3': 'http://controller:8776/v3',
}

keystone = openstack.connect().identity


def role(name):
    return keystone.find_role(name) or keystone.create_role(name=name)


for name, project_name, roles in USERS:
    project = keystone.find_project(project_name) or keystone.create_project(name=project_name, domain_id='default')
    user = keystone.find_user(name) or keystone.create_user(name=name, password='secret', domain_id='default')
    for role_name in roles:
        keystone.assign_project_role_to_user(project, user, role(role_name))

for kind, url in SERVICES.items():
    if keystone.find_service(kind):
        continue
    service = keystone.create_service(name=kind, type=kind)
    for interface in ['public', 'internal', 'admin']:
        keystone.create_endpoint(service_id=service.id, interface=interface, region_id='RegionOne', url=url)
