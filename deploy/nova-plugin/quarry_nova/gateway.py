"""Sends the requests of a Glance download to the gateway of this host."""
import contextlib
import http.client
import json
import re
from urllib import parse

from nova.image import glance

from quarry_nova.errors import QuarryError

REQUEST_ID = 'X-OpenStack-Request-ID'
# Timeout in seconds for the record of an image. A daemon that hangs delays Nova for this time.
RECORD_TIMEOUT = 90


def headers_of(context):
    """The headers that Nova sends to Glance: the token of the user, that of the service, and the id of the request."""
    headers = {REQUEST_ID: getattr(context, 'global_id', None)}
    if hasattr(glance, '_session_and_auth'):
        # With the token of [service_user], Glance accepts a user token that has expired in the meantime.
        session, auth = glance._session_and_auth(context)
        headers.update(auth.get_headers(session) or {})
    else:
        headers['X-Auth-Token'] = context.auth_token
    return {name: value for name, value in headers.items() if value}


def get_record(options, image_id, headers):
    """Glance's record of the image, as a dict."""
    with _get(options.gateway, parse.quote(image_id, safe=''), headers, min(options.timeout, RECORD_TIMEOUT)) as body:
        try:
            return dict(json.loads(body.read().decode()))
        except (ValueError, TypeError):
            raise QuarryError('the program that listens at %s is not a gateway' % options.gateway)


def open_data(options, image_id, headers):
    """A context manager for the data of the image, as a file object."""
    return _get(options.gateway, parse.quote(image_id, safe='') + '/file', headers, options.timeout)


@contextlib.contextmanager
def _get(address, resource, headers, timeout):
    """Raises QuarryError if the status is not 200, and OSError or HTTPException if the connection fails."""
    for name, value in headers.items():
        # The error of http.client would contain the token.
        if not re.fullmatch(r'[\x21-\x7e]+', value):
            raise QuarryError('%s has an invalid character' % name)
    with contextlib.closing(http.client.HTTPConnection(address, timeout=timeout)) as connection:
        connection.request('GET', '/v2/images/' + resource, headers=headers)
        with connection.getresponse() as response:
            if response.status != http.client.OK:
                raise QuarryError('the gateway at %s answered HTTP %d for %s' % (address, response.status, resource))
            yield response
