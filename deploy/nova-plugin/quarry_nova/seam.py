"""Adds a download handler to GlanceImageServiceV2 in Nova Victoria and later.

These releases select a download handler by image location scheme but offer no way to register one, so this module
patches the class on import. nova-compute imports it through a monitor entry point, then logs that it is not a monitor.

Nova does not pass the image ID to a handler, and calls no handler if Glance hides the image's locations. The patched
`download` therefore records the ID, and the patched `show` adds a placeholder location.
"""
import functools
import importlib
import logging
import threading

from quarry_nova import config
from quarry_nova import fetch
from quarry_nova.errors import QuarryError

LOG = logging.getLogger(__name__)

# State of the current download. Under eventlet, each green thread has its own.
_current = threading.local()


def handle(context, url_parts, dst_path, metadata=None):
    image_id = getattr(_current, 'image_id', None)
    if image_id is None:
        raise QuarryError('cannot download from Quarry: the image ID is unknown')
    if _current.attempted:
        raise QuarryError('Quarry has already failed for another location of image %s' % image_id)
    _current.attempted = True
    # Nova converts `.part` files to raw. It uses other files, such as kernels, unmodified. Its refusal of an image
    # without a trusted signature must not look like a rejection of Quarry's file.
    accepts_raw = dst_path.endswith('.part') and not _current.trusted_certs
    if fetch.fetch_image(context, image_id, dst_path, accepts_raw=accepts_raw):
        _current.raw_image = image_id


def install(service, schemes):
    """Patches the `service` class to register the handler. If its internals differ, Nova runs without the handler."""
    if getattr(service, '_quarry', False):
        return
    service._quarry = True
    init, show, download = service.__init__, service.show, service.download

    @functools.wraps(init)
    def __init__(self, *args, **kwargs):
        init(self, *args, **kwargs)
        handlers = getattr(self, '_download_handlers', None)
        if isinstance(handlers, dict):
            for scheme in schemes:
                handlers.setdefault(scheme, handle)

    @functools.wraps(show)
    def show_with_location(self, context, image_id, *args, **kwargs):
        image = show(self, context, image_id, *args, **kwargs)
        if config.ANY in schemes and getattr(_current, 'image_id', None) == image_id and 'locations' in image:
            placeholder = {'url': '%s:///%s' % (config.ANY, image_id), 'metadata': {}}
            image['locations'] = [placeholder] + list(image['locations'] or [])
        if getattr(_current, 'raw_image', None) == image_id and _current.image_id is None:
            # After the download, Nova checks the file against this format.
            image['disk_format'], _current.raw_image = 'raw', None
        return image

    @functools.wraps(download)
    def download_with_id(self, context, image_id, *args, **kwargs):
        _current.image_id, _current.attempted, _current.raw_image = image_id, False, None
        _current.trusted_certs = kwargs.get('trusted_certs')
        try:
            return download(self, context, image_id, *args, **kwargs)
        finally:
            _current.image_id = None

    service.__init__, service.show, service.download = __init__, show_with_location, download_with_id


def _find_service():
    try:
        importlib.import_module('nova.image.download')
    except ImportError:
        from nova.image import glance
        return glance.GlanceImageServiceV2
    return None  # Ussuri or older: Nova loads `transfer`


try:
    _service = _find_service()
    if _service is not None:
        install(_service, config.load().schemes)
        LOG.info('Quarry plugin loaded; Nova will download images through Quarry')
except Exception:
    LOG.exception('Failed to load the Quarry plugin; Nova will download images without it')
