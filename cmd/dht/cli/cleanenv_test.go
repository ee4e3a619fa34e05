package cli_test

import _ "pipelinedht/tests/cleanenv"
