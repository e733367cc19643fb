// See nova-oracle.test.ts.
import { describeMode } from '../oracle/describe-mode.ts';

describeMode('joined', '17b705d3b2c68194');
