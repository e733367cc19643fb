"""Runs Nova's own image code, controlled by JSON lines.

Reads one command per line from descriptor 3 and writes one response per line to it:

    {"id": 1, "client": 1, "do": "download", "endpoint": "http://127.0.0.1:9292", "identity": {...}, ...}
    {"id": 1, "result": {...}}    or    {"id": 1, "error": {"class": "ImageNotFound", "message": "..."}}

Each command runs in a separate process that is forked after Nova has been imported. Commands can therefore run
concurrently, each configured with its own endpoint, as if they were on separate compute hosts. All network traffic
comes from Nova's code: this file only makes the same calls as the conductor, the compute manager and the libvirt
driver, in the same order.
"""
import collections
import contextlib
import ctypes
import gc
import json
import logging
import os
import shutil
import signal
import sys
import tempfile
import threading

import glanceclient.v2  # noqa: F401 (imported once instead of in every child)
from keystoneauth1 import token_endpoint
import nova.conf
from nova.compute import monitors
from nova.compute import utils as compute_utils
from nova import context as nova_context
from nova import exception
from nova.image import glance
from nova import objects
from nova import service_auth
from nova.virt import images
import shortcuts  # noqa: F401

CHANNEL = 3
CONF = nova.conf.CONF
objects.register_all()
IMAGE_API = glance.API()


def context_of(identity):
    if 'serviceToken' in identity:
        CONF.set_override('send_service_user_token', True, group='service_user')
        service_auth._SERVICE_AUTH = token_endpoint.Token(None, identity['serviceToken'])
    return nova_context.RequestContext(
        user_id=identity['userId'], project_id=identity['projectId'], auth_token=identity['token'], roles=['member'])


def show(context, command):
    return IMAGE_API.get(context, command['image'])


def download(context, command):
    """Downloads an image without converting it, as Nova does for a rescue or an uncached spawn."""
    images.fetch(context, command['image'], command['path'])


def unshelve(context, command):
    # conductor.manager.unshelve_instance
    try:
        shelved = IMAGE_API.get(context, command['image'], show_deleted=False)
    except exception.ImageNotFound:
        raise exception.UnshelveException(instance_id=command['image'], reason='image not found')
    # libvirt.imagebackend: Image.cache, through libvirt.utils.fetch_image
    images.fetch_to_raw(context, shelved['id'], command['path'])
    # compute.manager._delete_snapshot_of_shelved_instance
    if command.get('delete', True):
        try:
            IMAGE_API.delete(context, shelved['id'])
        except (exception.ImageNotFound, exception.ImageNotAuthorized) as e:
            return {'notDeleted': type(e).__name__}


def shelve(context, command):
    # compute.api.shelve; for the user's own instance, created from the image `base`
    instance = objects.Instance(
        uuid=command['instance'], project_id=context.project_id, user_id=context.user_id, os_type=None,
        system_metadata={'image_base_image_ref': command['base'], 'image_container_format': 'bare',
                         'image_disk_format': command['format'], 'image_min_ram': '0', 'image_min_disk': '1'})
    image = compute_utils.create_image(context, instance, command['name'], 'snapshot', IMAGE_API)
    if 'created' in command:
        with open(command['created'], 'w') as out:
            out.write(image['id'])
    # compute.manager._shelve_instance, then libvirt.driver.snapshot
    IMAGE_API.get(context, image['id'])
    snapshot = IMAGE_API.get(context, image['id'])
    metadata = {'status': 'active', 'name': snapshot['name'], 'disk_format': command['format'],
                'container_format': 'bare',
                'properties': {'kernel_id': None, 'image_location': 'snapshot', 'image_state': 'available',
                               'owner_id': context.project_id, 'ramdisk_id': None}}
    with open(command['path'], 'rb') as file:
        IMAGE_API.update(context, image['id'], metadata, file, purge_props=False)
    return {'image': image['id']}


def delete(context, command):
    IMAGE_API.delete(context, command['image'])


def unshelve_disk(context, command):
    """Creates the root disk of an unshelved instance, like libvirt.driver._create_and_inject_local_root."""
    import nova.privsep
    from nova.compute import vm_states
    from nova.virt.libvirt import driver, imagebackend, imagecache, utils as libvirt_utils
    nova.privsep.sys_admin_pctxt.set_client_mode(False)  # this process already has the required privileges
    instance = objects.Instance(
        uuid=command['instance'], image_ref=command['snapshot'], vm_state=vm_states.SHELVED_OFFLOADED,
        trusted_certs=None, migration_context=None, system_metadata={'image_base_image_ref': command['base']})
    libvirt = object.__new__(driver.LibvirtDriver)  # skip the constructor, which connects to libvirtd
    libvirt.image_cache_manager = imagecache.ImageCacheManager()
    os.makedirs(libvirt_utils.get_instance_path(instance), exist_ok=True)
    disk = imagebackend.Backend(CONF.use_cow_images).by_name(instance, 'disk')
    cached = imagecache.get_cache_fname(command['snapshot'])
    calls = file_calls({os.path.join(libvirt.image_cache_manager.cache_dir, cached): 'snapshot', disk.path: 'disk'})
    libvirt._try_fetch_image_cache(
        disk, libvirt_utils.fetch_image, context, cached, command['snapshot'], instance, command['diskBytes'])
    libvirt._rebase_original_qcow2_image(context, instance, disk)
    return {'path': disk.path, 'calls': calls}


def spawn_disk(context, command):
    """Creates the root disk or the kernel of a new instance, like libvirt.driver._create_image."""
    import nova.privsep
    from nova.virt.libvirt import imagebackend, imagecache, utils as libvirt_utils
    nova.privsep.sys_admin_pctxt.set_client_mode(False)
    instance = objects.Instance(uuid=command['instance'], migration_context=None)
    os.makedirs(libvirt_utils.get_instance_path(instance), exist_ok=True)
    backend, image = imagebackend.Backend(CONF.use_cow_images), command['image']
    if command.get('isKernel'):
        disk, fetch = backend.by_name(instance, 'kernel', 'raw'), libvirt_utils.fetch_raw_image
    else:
        disk, fetch = backend.by_name(instance, 'disk'), libvirt_utils.fetch_image
    disk.cache(fetch_func=fetch, context=context, filename=imagecache.get_cache_fname(image), image_id=image)
    return disk.path


def file_calls(names):
    """Returns a list that records Nova's later operations on these files, such as 'write snapshot.part'."""
    calls = []

    def name_of(path):
        return next((name + str(path)[len(known):] for known, name in names.items() if str(path).startswith(known)), '')

    def on_event(event, args):
        if event == 'open':
            call = ['write' if 'w' in str(args[1]) else 'read', name_of(args[0])]
        elif event == 'os.rename':
            call = ['rename', name_of(args[0])]
        elif event == 'subprocess.Popen' and 'qemu-img' in args[1]:
            argv = args[1][args[1].index('qemu-img'):]
            call = argv[:2] + [next(filter(None, map(name_of, argv[2:])), '')]
        else:
            return
        if call[-1] and calls[-1:] != [' '.join(call)]:
            calls.append(' '.join(call))

    sys.addaudithook(on_event)
    return calls


COMMANDS = {f.__name__: f for f in (show, download, unshelve, shelve, delete, unshelve_disk, spawn_disk)}


def require_glance_size():
    """Emulates a future Nova that rejects a download whose size differs from the one in Glance."""
    service, original = glance.GlanceImageServiceV2, glance.GlanceImageServiceV2.download

    def checked(self, context, image_id, data=None, dst_path=None, trusted_certs=None):
        original(self, context, image_id, data, dst_path, trusted_certs)
        if os.path.getsize(dst_path) != self.show(context, image_id)['size']:
            raise exception.ImageUnacceptable(image_id=image_id, reason='wrong size')

    service.download = checked


def delete_after_download():
    """Emulates a user who deletes each image just as Nova has downloaded it."""
    original = images.fetch

    def fetch(context, image_href, *args):
        original(context, image_href, *args)
        IMAGE_API.delete(context, image_href)

    images.fetch = fetch


def refuse_foreign_disk():
    """Emulates a future Nova that accepts the base file, but fails and cleans up if a disk appeared meanwhile."""
    from nova.virt.libvirt import imagebackend
    original = imagebackend.Qcow2.create_image

    def create_image(self, prepare_template, *args, **kwargs):
        def prepare(*prepare_args, **prepare_kwargs):
            existed = os.path.exists(self.path)
            prepare_template(*prepare_args, **prepare_kwargs)
            if not existed and os.path.exists(self.path):
                shutil.rmtree(os.path.dirname(self.path))
                raise exception.InvalidDiskInfo(reason='foreign disk')

        original(self, prepare, *args, **kwargs)

    imagebackend.Qcow2.create_image = create_image


def trust_certificates():
    """Emulates a user who passes --trusted-image-cert."""
    original = images.fetch
    images.fetch = lambda context, image_href, path, _: original(
        context, image_href, path, objects.TrustedCerts(ids=['a-certificate']))


def clean_after_download():
    """Runs the image cache manager just after a snapshot's download, with the base image unused for two days."""
    from nova.virt.libvirt import imagecache
    original = images.fetch
    cleaned = []

    def fetch(*args):
        original(*args)
        if cleaned:
            return
        cleaned.append(True)
        manager = imagecache.ImageCacheManager()
        manager._scan_base_images(manager.cache_dir)
        for path in manager.originals:
            os.utime(path, (0, 0))
        manager.instance_names = set(os.listdir(CONF.instances_path))
        manager._age_and_verify_cached_images(args[0], [], manager.cache_dir)

    images.fetch = fetch


def freeze_writer():
    """Keeps the process WRITER_PID stopped from the end of a download until Nova has accepted or refused the file."""
    download, fetch_to_raw, pid = images.fetch, images.fetch_to_raw, int(os.environ['WRITER_PID'])

    def fetch(*args):
        download(*args)
        os.kill(pid, signal.SIGSTOP)

    def fetch_and_thaw(*args):
        try:
            fetch_to_raw(*args)
        finally:
            os.kill(pid, signal.SIGCONT)

    images.fetch, images.fetch_to_raw = fetch, fetch_and_thaw


CHANGES = {f.__name__: f for f in (
    require_glance_size, delete_after_download, refuse_foreign_disk, trust_certificates, clean_after_download,
    freeze_writer)}


def plain(value):
    return json.loads(json.dumps(value, default=str))


def configure(command):
    os.chdir(command['dir'])
    os.environ['HOME'] = command['dir']
    sections = {'glance': {'endpoint_override': command['endpoint']}}
    for name, options in command.get('config', {}).items():
        sections.setdefault(name, {}).update(options)
    with tempfile.NamedTemporaryFile('w', suffix='.conf') as conf:
        for name, options in sections.items():
            conf.write('[%s]\n' % name)
            conf.writelines('%s = %s\n' % option for option in options.items())
        conf.flush()
        CONF([], default_config_files=[conf.name], default_config_dirs=[])


def response_to(command):
    try:
        configure(command)
        result = COMMANDS[command['do']](context_of(command['identity']), command)
        return {'id': command['id'], 'result': plain(result)}
    except Exception as e:
        return {'id': command['id'], 'error': {'class': type(e).__name__, 'message': str(e)[:1000]}}


def respond(response):
    """A response is a single small write, so the lines of different processes never interleave."""
    os.write(CHANNEL, json.dumps(response).encode() + b'\n')


def serve(command):
    """Runs in the child."""
    ctypes.CDLL(None).prctl(1, signal.SIGKILL)  # PR_SET_PDEATHSIG: kill the command if the parent process exits
    code = 1
    try:
        respond(response_to(command))
        code = 0
    finally:
        os._exit(code)


def reap(command, pid):
    _, status = os.waitpid(pid, 0)
    if status != 0:
        respond({'id': command['id'], 'error': {'class': 'Exited', 'message': 'wait status %d' % status}})


def stop(command, children):
    """Kills the commands of one client."""
    for pid, reaper in children:
        if reaper.is_alive():
            with contextlib.suppress(ProcessLookupError):  # the command has just finished
                os.kill(pid, signal.SIGKILL)
    for _, reaper in children:
        reaper.join()
    respond({'id': command['id']})


def in_thread(function, *args):
    thread = threading.Thread(target=function, args=args, daemon=True)
    thread.start()
    return thread


def main():
    logging.disable(logging.CRITICAL)  # Nova logs a traceback for every retry; the responses report errors anyway
    if 'NOVA_CHANGE' in os.environ:
        CHANGES[os.environ['NOVA_CHANGE']]()
    monitors.MonitorHandler(None)  # loads plugins, as nova-compute does at startup
    children = collections.defaultdict(list)
    for command in map(json.loads, open(CHANNEL, closefd=False)):
        if command['do'] == 'stop':
            in_thread(stop, command, children.pop(command['client'], []))
            continue
        if command['do'] in ('unshelve_disk', 'spawn_disk'):
            import nova.virt.libvirt.driver  # import once instead of in every child
        gc.freeze()  # garbage collection in the child would copy all shared memory pages
        pid = os.fork()
        if pid == 0:
            serve(command)
        children[command['client']].append((pid, in_thread(reap, command, pid)))


main()
