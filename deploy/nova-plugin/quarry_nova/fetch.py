"""Writes an image from the gateway to Nova's path. After a download handler, Nova checks neither size nor hash."""
import contextlib
import hashlib
import http.client
import logging
import os
import stat
import time

from quarry_nova import config
from quarry_nova import gateway
from quarry_nova.errors import QuarryError

LOG = logging.getLogger(__name__)

READ_BYTES = 1 << 20
# The smallest hole in a file.
ZEROS = bytes(1 << 16)


def fetch_image(context, image_id, path, accepts_raw=False):
    """Puts the image at `path`, and syncs it. If it raises QuarryError, it leaves no file.

    With `accepts_raw`, Quarry may prepare a base file or a disk instead. The result is then True, and the file is the
    raw form of the image.
    """
    started = time.time()
    options = config.load()
    if os.path.lexists(path) and not stat.S_ISREG(os.lstat(path).st_mode):
        raise QuarryError('%s is not a plain file' % path)
    try:
        _remove(path)  # Quarry prepares nothing while the file of an earlier download exists
        is_prepared = _download(options, image_id, gateway.headers_of(context), path, accepts_raw)
    except BaseException as error:
        _remove(path)
        if isinstance(error, (OSError, http.client.HTTPException)):
            raise QuarryError('cannot copy image %s from the gateway at %s to %s: %r'
                              % (image_id, options.gateway, path, error))
        raise
    form = 'the raw form of image' if is_prepared else 'image'
    LOG.info('Quarry put %s %s at %s in %.1f s', form, image_id, path, time.time() - started)
    return is_prepared


def _download(options, image_id, headers, path, accepts_raw):
    # A request id lets the gateway plan a prepared file. If it has such a plan, it leaves the hash out of the record.
    without_id = {name: value for name, value in headers.items() if name != gateway.REQUEST_ID}
    record = gateway.get_record(options, image_id, headers if accepts_raw else without_id)
    is_planned = accepts_raw and 'os_hash_value' not in record
    if is_planned:
        record = gateway.get_record(options, image_id, without_id)
    digest = _new_digest(record)
    size = record['size']
    # The order is Nova's: the writer replaces the file only after the client has got the headers and emptied the file.
    with gateway.open_data(options, image_id, headers) as body, open(path, 'wb') as file:
        length = _write_sparse(body, file, digest, size)
        if is_planned and length == 0 and not os.path.samestat(os.fstat(file.fileno()), os.lstat(path)):
            return True
        if length != size:
            raise QuarryError('the gateway sent %d bytes of image %s, which has %d' % (length, image_id, size))
        if digest.hexdigest() != record['os_hash_value'].lower():
            raise QuarryError('the data of image %s does not match its hash in Glance' % image_id)
        os.fsync(file.fileno())
    return False


def _new_digest(record):
    if not isinstance(record.get('size'), int) or not isinstance(record.get('os_hash_value'), str):
        raise QuarryError('the image has no size or no hash in Glance')
    try:
        return hashlib.new(str(record.get('os_hash_algo')))
    except ValueError:
        raise QuarryError('this Python does not support the hash %s' % record.get('os_hash_algo'))


def _write_sparse(body, file, digest, size):
    """Returns the number of bytes that it has read. Stops early if there are more than `size`."""
    while file.tell() <= size:
        block = body.read(READ_BYTES)
        if not block:
            break
        digest.update(block)
        for start in range(0, len(block), len(ZEROS)):
            if block.startswith(ZEROS, start):
                file.seek(len(ZEROS), os.SEEK_CUR)
            else:
                file.write(memoryview(block)[start:start + len(ZEROS)])
        time.sleep(0)  # under eventlet, a socket that always has data lets no other green thread run
    return file.truncate()


def _remove(path):
    with contextlib.suppress(FileNotFoundError):
        os.unlink(path)
