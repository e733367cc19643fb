import logging
import os
import time

from quarry_nova import config
from quarry_nova import place
from quarry_nova import tokens
from quarry_nova.daemon import Daemon
from quarry_nova.errors import QuarryError

LOG = logging.getLogger(__name__)


def fetch_image(context, image_id, path):
    """Puts the image at `path`, and compares its hash. If it raises QuarryError, there is no file.

    Returns True if Quarry has prepared the disk of the instance. The file is then the raw form of the image.
    """
    started = time.time()
    options = config.load()
    place.check_destination(path)
    try:
        place.remove(path)  # Quarry prepares no disk while the file of an earlier download exists
        with Daemon(options.socket, options.timeout).export(image_id, tokens.headers_of(context)) as (export, give_up):
            if export is None:
                LOG.info('Quarry prepared the disk of the instance from image %s in %.1f s',
                         image_id, time.time() - started)
                return True
            how = place.place(export.path, path)
            # Before the hash is compared: after a hard link, only Nova may have a name of the file.
            give_up(how)
            place.check(path, export.size, export.algorithm, export.value)
    except QuarryError:
        place.remove(path)
        raise
    except OSError as error:
        place.remove(path)
        raise QuarryError('cannot put image %s at %s: %s' % (image_id, path, os.strerror(error.errno or 0)))
    except BaseException:
        place.remove(path)
        raise
    LOG.info('Quarry put image %s at %s by %s: %d bytes in %.1f s', image_id, path, how, export.size,
             time.time() - started)
    return False
