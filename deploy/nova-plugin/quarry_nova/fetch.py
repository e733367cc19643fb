"""Downloads an image from the gateway and verifies its size and hash, which Nova does not do for a download handler."""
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
# Only zero blocks of this size become holes in the sparse file.
ZEROS = bytes(1 << 16)


def fetch_image(context, image_id, path, accepts_raw=False):
    """Writes the image to `path` and syncs it. On QuarryError, no partial file is left behind.

    With `accepts_raw`, Quarry can prepare a base file or an instance disk instead. In that case the function returns
    True, and the file contains the raw image.
    """
    started = time.time()
    options = config.load()
    if os.path.lexists(path) and not stat.S_ISREG(os.lstat(path).st_mode):
        raise QuarryError('%s is not a regular file' % path)
    try:
        _remove(path)  # Quarry does not prepare a file while one from an earlier download still exists
        is_prepared = _download(options, image_id, gateway.request_headers(context), path, accepts_raw)
    except BaseException as error:
        _remove(path)
        if isinstance(error, (OSError, http.client.HTTPException)):
            raise QuarryError('cannot download image %s from the gateway at %s to %s: %r'
                              % (image_id, options.gateway, path, error))
        raise
    form = 'the raw version of image' if is_prepared else 'image'
    LOG.info('Quarry wrote %s %s to %s in %.1f s', form, image_id, path, time.time() - started)
    return is_prepared


def _download(options, image_id, headers, path, accepts_raw):
    # A request ID allows the gateway to plan a prepared file. It signals a plan by omitting the hash from the metadata.
    without_id = {name: value for name, value in headers.items() if name != gateway.REQUEST_ID}
    metadata = gateway.get_metadata(options, image_id, headers if accepts_raw else without_id)
    is_planned = accepts_raw and 'os_hash_value' not in metadata
    if is_planned:
        metadata = gateway.get_metadata(options, image_id, without_id)
    digest = _new_digest(metadata)
    size = metadata['size']
    # Same order as Nova: receive the headers, then truncate the file. Only then does the disk writer replace it.
    with gateway.open_data(options, image_id, headers) as body, open(path, 'wb') as file:
        length = _write_sparse(body, file, digest, size)
        if is_planned and length == 0 and not os.path.samestat(os.fstat(file.fileno()), os.lstat(path)):
            return True
        if length != size:
            raise QuarryError('the gateway sent %d bytes of image %s, expected %d' % (length, image_id, size))
        if digest.hexdigest() != metadata['os_hash_value'].lower():
            raise QuarryError('the data of image %s does not match its hash in Glance' % image_id)
        os.fsync(file.fileno())
    return False


def _new_digest(metadata):
    if not isinstance(metadata.get('size'), int) or not isinstance(metadata.get('os_hash_value'), str):
        raise QuarryError('the image has no size or no hash in Glance')
    try:
        return hashlib.new(str(metadata.get('os_hash_algo')))
    except ValueError:
        raise QuarryError('this Python does not support the hash algorithm %s' % metadata.get('os_hash_algo'))


def _write_sparse(body, file, digest, size):
    """Returns the number of bytes read. Stops early once that number exceeds `size`."""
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
        time.sleep(0)  # yield, because under eventlet a socket that always has data starves other green threads
    return file.truncate()


def _remove(path):
    with contextlib.suppress(FileNotFoundError):
        os.unlink(path)
