# where the package has its settings
quarry_config_directory: /etc/quarry
