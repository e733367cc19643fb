"""Adds a download handler to GlanceImageServiceV2 of Nova Victoria and later.

These releases have handlers for the schemes of image locations, but no setting for them. So this module changes the
class when it is imported. nova-compute imports it through an entry point for monitors, and logs that it is no monitor.

Nova does not pass the id of the image to a handler, and calls none if Glance shows no location. So `download` remembers
the id, and `show` adds a location.
"""
import functools
import importlib
import logging
import threading

from quarry_nova import config
from quarry_nova import fetch
from quarry_nova.errors import QuarryError

LOG = logging.getLogger(__name__)

# Also separate for each green thread.
_current = threading.local()


def handle(context, url_parts, dst_path, metadata=None):
    image_id = getattr(_current, 'image_id', None)
    if image_id is None:
        raise QuarryError('the id of the image is unknown')
    if _current.is_tried:
        raise QuarryError('Quarry has already failed for another location of image %s' % image_id)
    _current.is_tried = True
    # Nova converts such a file to raw. It keeps other files, such as kernels, as they are.
    if fetch.fetch_image(context, image_id, dst_path, accepts_raw=dst_path.endswith('.part')):
        _current.raw_image = image_id


def install(service, schemes):
    """Adds the handler to each object of the class. If the class is not as expected, Nova works without the handler."""
    if getattr(service, '_quarry', False):
        return
    service._quarry = True
    begin, show, download = service.__init__, service.show, service.download

    @functools.wraps(begin)
    def __init__(self, *args, **kwargs):
        begin(self, *args, **kwargs)
        handlers = getattr(self, '_download_handlers', None)
        if isinstance(handlers, dict):
            for scheme in schemes:
                handlers.setdefault(scheme, handle)

    @functools.wraps(show)
    def show_with_location(self, context, image_id, *args, **kwargs):
        image = show(self, context, image_id, *args, **kwargs)
        if config.ANY in schemes and getattr(_current, 'image_id', None) == image_id and 'locations' in image:
            here = {'url': '%s:///%s' % (config.ANY, image_id), 'metadata': {}}
            image['locations'] = [here] + list(image['locations'] or [])
        if getattr(_current, 'raw_image', None) == image_id and _current.image_id is None:
            # After the download, Nova compares its file with this format.
            image['disk_format'], _current.raw_image = 'raw', None
        return image

    @functools.wraps(download)
    def download_with_id(self, context, image_id, *args, **kwargs):
        _current.image_id, _current.is_tried, _current.raw_image = image_id, False, None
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
        LOG.info('Nova takes images from Quarry')
except Exception:
    LOG.exception('Nova downloads images without Quarry')
