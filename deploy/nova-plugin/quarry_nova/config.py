"""Settings: defaults, then /etc/nova/quarry.conf, then the environment. Later ones win."""
import collections
import configparser
import os

from quarry_nova.errors import QuarryError

FILE = '/etc/nova/quarry.conf'
SECTION = 'quarry'
# In `schemes`: all images.
ANY = 'quarry'

DEFAULTS = {
    # `gateway.listen` of the daemon
    'gateway': '127.0.0.1:9292',
    # Timeout in seconds without data. The gateway sends nothing while it prepares a disk, for up to eight minutes.
    'timeout': '600',
    # Schemes of image locations. `quarry`: all images, also if Glance shows no location (Victoria and later).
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
        raise QuarryError('%s: there is no setting %s in [%s]' % (path, ', '.join(sorted(unknown)), SECTION))
    values = {name: environment.get('QUARRY_NOVA_' + name.upper(), parser[SECTION][name]) for name in DEFAULTS}
    try:
        timeout = float(values['timeout'])
    except ValueError:
        timeout = 0
    if not 0 < timeout < float('inf'):
        raise QuarryError('timeout is %r, but must be a number of seconds above 0' % values['timeout'])
    schemes = tuple(word.strip() for word in values['schemes'].split(',') if word.strip())
    return Config(values['gateway'], timeout, schemes)
