"""Sends Glance API download requests to the local gateway."""
import contextlib
import http.client
import json
import re
from urllib import parse

from nova.image import glance

from quarry_nova.errors import QuarryError

REQUEST_ID = 'X-OpenStack-Request-ID'
# Timeout in seconds for image metadata requests. A hung daemon delays Nova by this long.
METADATA_TIMEOUT = 90


def request_headers(context):
    """Returns the headers that Nova sends to Glance: the user token, the service token and the request ID."""
    headers = {REQUEST_ID: getattr(context, 'global_id', None)}
    if hasattr(glance, '_session_and_auth'):
        # The [service_user] token makes Glance accept a user token that has expired during the operation.
        session, auth = glance._session_and_auth(context)
        headers.update(auth.get_headers(session) or {})
    else:
        headers['X-Auth-Token'] = context.auth_token
    return {name: value for name, value in headers.items() if value}


def get_metadata(options, image_id, headers):
    """Returns the image's Glance metadata as a dict."""
    with _get(options.gateway, parse.quote(image_id, safe=''), headers, min(options.timeout, METADATA_TIMEOUT)) as body:
        try:
            return dict(json.loads(body.read().decode()))
        except (ValueError, TypeError):
            raise QuarryError('the server at %s is not a Quarry gateway' % options.gateway)


def open_data(options, image_id, headers):
    """Returns a context manager that yields the image data as a file object."""
    return _get(options.gateway, parse.quote(image_id, safe='') + '/file', headers, options.timeout)


@contextlib.contextmanager
def _get(address, resource, headers, timeout):
    """Raises QuarryError if the status is not 200, and OSError or HTTPException if the connection fails."""
    for name, value in headers.items():
        # Validate here, because http.client would include the token in its error message.
        if not re.fullmatch(r'[\x21-\x7e]+', value):
            raise QuarryError('header %s contains an invalid character' % name)
    with contextlib.closing(http.client.HTTPConnection(address, timeout=timeout)) as connection:
        connection.request('GET', '/v2/images/' + resource, headers=headers)
        with connection.getresponse() as response:
            if response.status != http.client.OK:
                raise QuarryError('the gateway at %s returned HTTP %d for %s' % (address, response.status, resource))
            yield response
