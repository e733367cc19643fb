"""Implements the `nova.image.download.modules` interface of Nova Havana through Ussuri.

Nova calls the handler for image locations whose scheme is in `[glance] allowed_direct_url_schemes`. It passes only the
location, so the handler extracts the image ID from the URL.
"""
import re

from quarry_nova import config
from quarry_nova import fetch
from quarry_nova.errors import QuarryError

ID = re.compile(r'^[0-9a-f]{8}(-[0-9a-f]{4}){3}-[0-9a-f]{12}$')


class QuarryTransfer(object):
    def download(self, context, url_parts, dst_path, metadata, **kwargs):
        # Glance stores put the image ID at the end of the path.
        ids = [part for part in (url_parts.path or '').split('/') if ID.match(part)]
        if not ids:
            raise QuarryError('the image location (%s:) does not contain an image ID' % url_parts.scheme)
        fetch.fetch_image(context, ids[-1], dst_path)


def get_download_handler(**kwargs):
    return QuarryTransfer()


# Havana looks up this misspelled name.
get_download_hander = get_download_handler


def get_schemes():
    return [scheme for scheme in config.load().schemes if scheme != config.ANY]
