"""Prints the names of the spans that it receives: `python span_collector.py grpc|http PORT`."""

import sys
from concurrent.futures import ThreadPoolExecutor
from http.server import BaseHTTPRequestHandler, HTTPServer

import grpc
from opentelemetry.proto.collector.trace.v1 import trace_service_pb2, trace_service_pb2_grpc


def show(request):
    for resource in request.resource_spans:
        for scope in resource.scope_spans:
            for span in scope.spans:
                print(span.name, flush=True)


class GrpcHandler(trace_service_pb2_grpc.TraceServiceServicer):
    def Export(self, request, context):
        show(request)
        return trace_service_pb2.ExportTraceServiceResponse()


class HttpHandler(BaseHTTPRequestHandler):
    def do_POST(self):
        body = self.rfile.read(int(self.headers["Content-Length"]))
        show(trace_service_pb2.ExportTraceServiceRequest.FromString(body))
        self.send_response(200)
        self.end_headers()


def main(protocol, port):
    if protocol == "grpc":
        server = grpc.server(ThreadPoolExecutor(1))
        trace_service_pb2_grpc.add_TraceServiceServicer_to_server(GrpcHandler(), server)
        server.add_insecure_port(f"127.0.0.1:{port}")
        server.start()
        serve = server.wait_for_termination
    else:
        serve = HTTPServer(("127.0.0.1", int(port)), HttpHandler).serve_forever
    print("listening", flush=True)
    serve()


if __name__ == "__main__":
    main(*sys.argv[1:])
