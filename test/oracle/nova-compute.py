"""Runs the disk code of Nova's libvirt driver without libvirtd or guests.

Reads one JSON command per line from standard input and runs it in a forked process. Each command produces these lines:

    {"pid": 123}          the process has started
    {"error": "..."}      only if Nova raised an exception
    {"status": 0}         the process and its children have exited, with this waitpid(2) status

If a command has "pauseAtCall": n, the process writes {"paused": true} before its nth external call and waits for
SIGUSR1.
"""
import ctypes
import functools
import gc
import json
import logging
import os
import shutil
import signal
import subprocess
import sys
import types

import glanceclient.v2.client  # import once instead of in every child
import nova.conf
import nova.privsep.qemu
from nova import context as nova_context
from nova import objects
from oslo_concurrency import processutils
from oslo_utils import units
import shortcuts  # from the rig

objects.register_all()
from nova.image import glance
from nova.virt.disk import api as disk_api
from nova.virt.libvirt import driver, imagebackend, imagecache, utils as libvirt_utils

CONF = nova.conf.CONF
IMAGE_API = glance.API()
PR_SET_PDEATHSIG, PR_SET_CHILD_SUBREAPER = 1, 36
prctl = ctypes.CDLL(None).prctl


def instance_of(server):
    return objects.Instance(
        uuid=server['id'], project_id=server['projectId'], image_ref=server['image'], vm_state=server['vmState'],
        task_state=server['taskState'], flavor=objects.Flavor(root_gb=server['flavorMib']), trusted_certs=None,
        migration_context=None, config_drive='', kernel_id='', ramdisk_id='', os_type=None,
        system_metadata={'image_base_image_ref': server['baseImage'], 'image_disk_format': 'qcow2',
                         'image_container_format': 'bare'})


def spawn(libvirt, context, command):
    """Creates the root disk like `spawn` and `finish_migration`. The instance's states select Nova's code path."""
    instance = instance_of(command['server'])
    os.makedirs(libvirt_utils.get_instance_path(instance), exist_ok=True)
    mapping = {'disk': {'bus': 'virtio', 'dev': 'vda', 'type': 'disk'}}
    libvirt._create_and_inject_local_root(
        context, instance, mapping, False, '', {'image_id': instance.image_ref}, None, command.get('sourceHost'))
    libvirt._ensure_console_log_for_instance(instance)


def receive(libvirt, context, command):
    """Emulates `pre_live_migration` on the destination, using the disk information that the source sends."""
    instance = instance_of(command['server'])
    source = os.path.join(command['sourceHost'], instance.uuid, 'disk')
    facts = {'type': 'qcow2', 'path': source, 'backing_file': libvirt_utils.get_disk_backing_file(source),
             'virt_disk_size': disk_api.get_disk_size(source)}
    directory = libvirt_utils.get_instance_path(instance)
    os.mkdir(directory)
    libvirt._create_images_and_backing(context, instance, directory, [facts], command['sourceHost'])
    libvirt._ensure_console_log_for_instance(instance)


def snapshot(libvirt, context, command):
    """Emulates the driver's `snapshot` for a guest that is powered off."""
    instance = instance_of(command['server'])
    name = IMAGE_API.get(context, command['image'])['name']
    metadata = libvirt._create_snapshot_metadata(instance.image_meta, instance, 'qcow2', name)
    libvirt.image_backend.by_name(instance, 'disk').snapshot_extract(command['scratch'], 'qcow2')
    with open(command['scratch'], 'rb') as file:
        IMAGE_API.update(context, command['image'], metadata, file)


def clean(libvirt, context, command):
    """Emulates `ImageCacheManager.update` after it has loaded the host's instances from the database."""
    manager = libvirt.image_cache_manager
    manager._scan_base_images(manager.cache_dir)
    manager.used_images = {server['image']: None for server in command['servers']}
    manager.instance_names = {server['id'] for server in command['servers']}
    manager._age_and_verify_cached_images(context, [], manager.cache_dir)


COMMANDS = {function.__name__: function for function in (spawn, receive, snapshot, clean)}


def execute(*args, **_options):
    """Replaces oslo's `execute`, which forks this large process and starts another Python just to set limits."""
    done = subprocess.run([str(arg) for arg in args], stdin=subprocess.DEVNULL, capture_output=True, text=True)
    if done.returncode != 0:
        raise processutils.ProcessExecutionError(done.stdout, done.stderr, done.returncode, ' '.join(done.args))
    return done.stdout, done.stderr


def copy_image(src, dest, host, receive):
    """Replaces scp. Hosts are identified by their `instances_path`."""
    shutil.copyfile(os.path.join(host, os.path.relpath(src, CONF.instances_path)), dest + '.copy')
    os.rename(dest + '.copy', dest)


def report(**fields):
    os.write(1, json.dumps(fields).encode() + b'\n')


def pause_at_call(number):
    calls = 0

    def on_event(event, args):
        nonlocal calls
        is_file = event in ('open', 'os.rename') and str(args[0]).startswith(CONF.instances_path)
        if is_file or event in ('http.client.send', 'subprocess.Popen'):
            calls += 1
            if calls == number:
                report(paused=True)
                signal.sigwait([signal.SIGUSR1])

    signal.pthread_sigmask(signal.SIG_BLOCK, [signal.SIGUSR1])
    sys.addaudithook(on_event)


def run(command):
    CONF.set_override('instances_path', command['instancesPath'])
    CONF.set_override('endpoint_override', command['endpoint'], 'glance')
    CONF.set_override('preallocate_images', 'space' if command.get('preallocates') else 'none')
    os.umask(command.get('umask', 0o022))
    identity = command['identity']
    context = nova_context.RequestContext(
        user_id=identity['userId'], project_id=identity['projectId'], auth_token=identity['token'], roles=['member'],
        is_admin=False)  # if omitted, every process loads all of Nova's policies
    libvirt = object.__new__(driver.LibvirtDriver)  # skip the constructor, which connects to libvirtd
    libvirt.image_cache_manager = imagecache.ImageCacheManager()
    libvirt.image_backend = imagebackend.Backend(True)
    if 'pauseAtCall' in command:
        pause_at_call(command['pauseAtCall'])
    COMMANDS[command['do']](libvirt, context, command)


def serve(command):
    os.setpgid(0, 0)
    prctl(PR_SET_PDEATHSIG, signal.SIGKILL)
    report(pid=os.getpid())
    try:
        run(command)
    except Exception as error:
        report(error=f'{type(error).__name__}: {error}'[:1000])
    os._exit(0)


def main():
    logging.disable(logging.CRITICAL)
    CONF([], default_config_files=[], default_config_dirs=[])
    CONF.set_override('remove_unused_original_minimum_age_seconds', 0, 'image_cache')
    CONF.set_override('num_retries', 0, 'glance')  # Nova sleeps between retries, and a killed daemon stays down
    nova.privsep.sys_admin_pctxt.set_client_mode(False)  # this process already has the required privileges
    driver.units = types.SimpleNamespace(**{**vars(units), 'Gi': units.Mi})  # test flavors are sized in MiB
    # Nova's own format inspector returns the same result for any read size, but is slow with the default of 512 bytes.
    # Since 2024.2, Nova uses the one in oslo.utils instead.
    inspector = sys.modules.get('nova.image.format_inspector')
    if inspector:
        inspector.chunked_reader = functools.partial(inspector.chunked_reader, chunk_size=64 * units.Ki)
    processutils.execute = execute
    libvirt_utils.copy_image = copy_image
    prctl(PR_SET_CHILD_SUBREAPER, 1)
    gc.freeze()  # garbage collection in the child would copy all shared memory pages
    for line in sys.stdin:
        pid = os.fork()
        if pid == 0:
            serve(json.loads(line))
        _, status = os.waitpid(pid, 0)
        try:
            while True:  # wait for any qemu-img that a killed Nova left running
                os.waitpid(-1, 0)
        except ChildProcessError:
            report(status=status)


main()
