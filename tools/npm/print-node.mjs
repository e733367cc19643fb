// Prints the path of the Node.js binary that runs the installed command. This must work on Node 20.
import { fileURLToPath } from 'node:url';
import { selectNode } from '../select-node.mjs';

try {
  console.log(selectNode(fileURLToPath(new URL('../..', import.meta.url))));
} catch (error) {
  console.error(error.message);
  process.exitCode = 1;
}
