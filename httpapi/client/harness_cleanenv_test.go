package client_test

import _ "pipelinedht/tests/cleanenv"
