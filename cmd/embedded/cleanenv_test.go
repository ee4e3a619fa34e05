package embedded_test

import _ "pipelinedht/tests/cleanenv"
