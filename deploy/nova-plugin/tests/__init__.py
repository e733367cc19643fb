"""test/integration/nova-plugin.test.ts runs these tests with Nova's own code on the Python path."""
import nova.conf

nova.conf.CONF([], default_config_files=[], default_config_dirs=[])
