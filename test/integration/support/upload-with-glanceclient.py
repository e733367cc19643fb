"""Uploads image data as Nova does, with a renewable token and Nova's retries, and prints the outcome.

Usage: upload-with-glanceclient.py URL IMAGE_ID
"""
import io
import sys

from glanceclient import client, exc
from keystoneauth1 import plugin, service_token, session


class User(plugin.BaseAuthPlugin):
    def get_token(self, session, **kwargs):
        return "user"

    def get_endpoint(self, session, **kwargs):
        return sys.argv[1]


class Service(User):
    def get_token(self, session, **kwargs):
        return "service"

    def invalidate(self):
        return True


auth = service_token.ServiceTokenAuthWrapper(User(), Service())
glance = client.Client("2", session=session.Session(auth=auth), endpoint_override=sys.argv[1])
data = io.BytesIO(b"x" * 3_000_000)
end = "accepted"
for attempt in range(4):
    try:
        glance.images.upload(sys.argv[2], data)
        end = "accepted"
        break
    except (exc.HTTPServiceUnavailable, exc.CommunicationError) as error:  # the errors that Nova retries
        end = type(error).__name__
    except exc.HTTPException as error:
        end = type(error).__name__
        break
print(end)
