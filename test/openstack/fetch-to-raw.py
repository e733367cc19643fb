"""Runs Nova's fetch_to_raw on local files. Reads a JSON list of {path, format} and writes PATH.base for each image
that Nova accepts. Only the requests to Glance are stubbed."""
import json
import logging
import shutil
import sys

from nova import exception
from nova.virt import images

logging.disable(logging.CRITICAL)


class LocalImages:
    def download(self, context, image, dest_path, trusted_certs):
        shutil.copyfile(image['path'], dest_path)

    def get(self, context, image):
        return {'disk_format': image['format']}


images.IMAGE_API = LocalImages()
images.CONF([], default_config_files=[])
images.CONF.set_override('instances_path', sys.argv[2])
with open(sys.argv[1]) as file:
    for image in json.load(file):
        try:
            images.fetch_to_raw(None, image, image['path'] + '.base')
        except (exception.ImageUnacceptable, exception.InvalidDiskInfo, exception.DiskNotFound):
            pass
