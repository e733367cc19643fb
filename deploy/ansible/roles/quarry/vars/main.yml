# The package's configuration directory.
quarry_config_directory: /etc/quarry
