// Only `require` is both lazy and synchronous. Most daemons never read a clouds.yaml, and save the parser's memory.
exports.loadYaml = () => require('yaml');
