"""Loads the plugin's settings. The environment overrides /etc/nova/quarry.conf, which overrides the defaults."""
import collections
import configparser
import os

from quarry_nova.errors import QuarryError

FILE = '/etc/nova/quarry.conf'
SECTION = 'quarry'
# The pseudo-scheme in `schemes` that matches all images.
ANY = 'quarry'

DEFAULTS = {
    # The node's `gateway.listen` address.
    'gateway': '127.0.0.1:9292',
    # Idle timeout in seconds. The gateway sends no data while it prepares a disk.
    'timeout': '600',
    # Image location schemes to handle. `quarry` matches all images, even with hidden locations (Victoria and later).
    'schemes': 'quarry, file, filesystem',
}

Config = collections.namedtuple('Config', 'gateway timeout schemes')


def load(environment=os.environ):
    """Raises QuarryError if a setting is unknown or invalid."""
    path = environment.get('QUARRY_NOVA_CONF', FILE)
    parser = configparser.ConfigParser(interpolation=None)
    parser.read_dict({SECTION: DEFAULTS})
    try:
        parser.read(path)
    except (configparser.Error, UnicodeDecodeError) as error:
        raise QuarryError('cannot read %s: %s' % (path, error))
    unknown = set(parser[SECTION]) - set(DEFAULTS)
    if unknown:
        raise QuarryError('%s: unknown setting %s in [%s]' % (path, ', '.join(sorted(unknown)), SECTION))
    values = {name: environment.get('QUARRY_NOVA_' + name.upper(), parser[SECTION][name]) for name in DEFAULTS}
    try:
        timeout = float(values['timeout'])
    except ValueError:
        timeout = 0
    if not 0 < timeout < float('inf'):
        raise QuarryError('invalid timeout %r: must be a positive number of seconds' % values['timeout'])
    schemes = tuple(word.strip() for word in values['schemes'].split(',') if word.strip())
    return Config(values['gateway'], timeout, schemes)
