package objstore_test

import _ "pipelinedht/tests/cleanenv"
